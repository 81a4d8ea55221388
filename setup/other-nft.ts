/** Provides the nft of Debian 11, which is the oldest that starling supports, and that of Debian 13, whose sets can crash Debian 12's. */

import { globSync } from 'node:fs'
import { join } from 'node:path'
import { debianRoot } from '../packaging/debian-root.ts'

type Suite = 'bullseye' | 'trixie'

export const nftRoot = (suite: Suite): Promise<string> =>
  debianRoot({ suite, packages: ['nftables'] })

/** Returns the command that runs it with its own libraries. */
export const nftOf = async (suite: Suite): Promise<readonly [string, ...string[]]> =>
  nftIn(await nftRoot(suite))

/** The same for the nft of any unpacked Debian. */
export function nftIn(root: string): readonly [string, ...string[]] {
  const libraries = join(root, '{usr/,}lib/*-linux-gnu')
  const [loader = ''] = globSync(join(libraries, 'ld-linux-*'))
  return [loader, '--library-path', globSync(libraries).join(':'), join(root, 'usr/sbin/nft')]
}
