/** Downloads what the fixed set would download on first use, so that the gate's tests do not all wait for it. */

import {
  checkOutEarlierVersion,
  latestReleaseCommit,
} from '../simulations/chaos/earlier-version.ts'
import { debianTesting } from './debian-testing.ts'
import { nftRoot } from './other-nft.ts'
import { installRuntimes } from './runtimes.ts'

const failure = await installRuntimes()
if (failure) {
  console.error(`setup: ${failure}`)
  process.exit(1)
}
await Promise.all([debianTesting(), nftRoot('trixie')])
await checkOutEarlierVersion(latestReleaseCommit)
