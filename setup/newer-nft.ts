/** Provides Debian 13's nft, whose sets can crash that of Debian 12. */

import { globSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { debianRoot } from '../packaging/debian-root.ts'

export const newerNftRoot = (): Promise<string> =>
  debianRoot({ suite: 'trixie', packages: ['nftables'] })

/** Returns the command that runs it with its own libraries. */
export async function newerNft(): Promise<readonly [string, ...string[]]> {
  const root = await newerNftRoot()
  const [loader = ''] = globSync(join(root, 'usr/lib/*-linux-gnu/ld-linux-*'))
  return [loader, '--library-path', dirname(loader), join(root, 'usr/sbin/nft')]
}
