/** Maps interface indexes to names, by reading /proc for the current network namespace. */

import { readFile } from 'node:fs/promises'
import type { LinkNamesByIndex } from './views.ts'

/**
 * Combines `igmp`, which lists the IPv4 interfaces, with `if_inet6`, which lists the IPv6 interfaces. An interface in
 * neither file carries none of our routes.
 */
export async function readLinkNames(): Promise<LinkNamesByIndex> {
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

/**
 * Treats an unreadable file as empty. The file is missing if the kernel lacks the address family, and interfaces are
 * then shown by index.
 */
const readLines = async (path: string): Promise<readonly string[]> =>
  (await readFile(path, 'utf8').catch(() => '')).split('\n')
