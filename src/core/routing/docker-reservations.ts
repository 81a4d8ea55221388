/**
 * Keeps Docker from giving a new network the addresses of other hosts. Docker avoids only routes of the scope `link`,
 * and ours have a gateway. So one subnet in each range that Docker would take gets a second route, which is never used.
 */

import { overlaps, type Prefix, prefix } from '../ip/prefix.ts'

/** dockerd's default pools, and the length of the networks that it cuts from them. */
export const dockerDefaultPools = [
  { base: prefix(4, 0xac11_0000n, 16), length: 16 },
  { base: prefix(4, 0xac12_0000n, 15), length: 16 },
  { base: prefix(4, 0xac14_0000n, 14), length: 16 },
  { base: prefix(4, 0xac18_0000n, 13), length: 16 },
  { base: prefix(4, 0xc0a8_0000n, 16), length: 20 },
]

export const mayDockerTakeFrom = (range: Prefix): boolean =>
  dockerDefaultPools.some(({ base }) => overlaps(base, range))

/** Returns the lowest of `subnets` in each network that Docker may create. */
export function subnetsToReserve(subnets: readonly Prefix[]): Prefix[] {
  const lowest = new Map<bigint, Prefix>()
  for (const subnet of subnets) {
    const pool = dockerDefaultPools.find(({ base }) => overlaps(base, subnet))
    if (!pool) continue
    const { first } = prefix(4, subnet.first, pool.length)
    if (subnet.first <= (lowest.get(first) ?? subnet).first) lowest.set(first, subnet)
  }
  return [...lowest.values()]
}
