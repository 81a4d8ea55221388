/**
 * Keeps Docker from giving a new network the addresses of other hosts. Docker avoids only routes of the scope `link`,
 * and ours have a gateway. So one subnet in each range that Docker would take gets a second route, which is never used.
 */

import { dockerDefaultPools } from '../ip/docker-pools.ts'
import { overlaps, type Prefix, prefix } from '../ip/prefix.ts'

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
