/** Provides the nft of Debian 11, which is the oldest that starling supports, and that of Debian 13, whose sets can crash Debian 12's. */

import { globSync } from 'node:fs'
import { join } from 'node:path'
import { debianRoot } from '../packaging/debian-root.ts'

type Suite = 'bullseye' | 'trixie'

export const nftRoot = (suite: Suite): Promise<string> =>
  debianRoot({ suite, packages: ['nftables'] })

/** Returns the command that runs it with its own libraries. */
export async function nftOf(suite: Suite): Promise<readonly [string, ...string[]]> {
  const root = await nftRoot(suite)
  const libraries = join(root, '{usr/,}lib/*-linux-gnu')
  const [loader = ''] = globSync(join(libraries, 'ld-linux-*'))
  return [loader, '--library-path', globSync(libraries).join(':'), join(root, 'usr/sbin/nft')]
}
