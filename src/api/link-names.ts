/** Reads the names of this namespace's interfaces by index from /proc. */

import { readFile } from 'node:fs/promises'
import type { LinkNames } from './views.ts'

/**
 * The first file lists interfaces with IPv4, the second those with IPv6. Interfaces in neither have no routes of ours.
 */
export async function readLinkNames(): Promise<LinkNames> {
  const [ipv4, ipv6] = await Promise.all([
    readLines('/proc/self/net/igmp'),
    readLines('/proc/self/net/if_inet6'),
  ])
  const names = new Map<number, string>()
  for (const line of ipv4) {
    const [, index, name] = /^([0-9]+)\s+(\S+)\s*:/.exec(line) ?? []
    if (index !== undefined && name !== undefined) names.set(Number(index), name)
  }
  for (const line of ipv6) {
    const [, index, , , , name] = line.trim().split(/\s+/)
    if (index !== undefined && name !== undefined) names.set(Number.parseInt(index, 16), name)
  }
  return names
}

/** The file is missing if the kernel lacks the family. Interfaces are then shown by number. */
const readLines = async (path: string): Promise<readonly string[]> =>
  (await readFile(path, 'utf8').catch(() => '')).split('\n')
