/** Maps interface indexes to names, by reading /proc for the current network namespace. */

import { readFile } from 'node:fs/promises'
import type { LinkNamesByIndex } from './status-response.ts'

/**
 * Reads interface names from `igmp` (IPv4 interfaces) and `if_inet6` (IPv6 interfaces). Together, the two files list
 * every interface that carries one of starling's routes.
 */
export async function readLinkNames(): Promise<LinkNamesByIndex> {
  const [ipv4, ipv6] = await Promise.all([
    readLinesOrEmpty('/proc/self/net/igmp'),
    readLinesOrEmpty('/proc/self/net/if_inet6'),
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

/**
 * Treats an unreadable file as empty. The file is missing if the kernel lacks the address family, and interfaces are
 * then shown by index.
 */
const readLinesOrEmpty = async (path: string): Promise<readonly string[]> =>
  (await readFile(path, 'utf8').catch(() => '')).split('\n')
