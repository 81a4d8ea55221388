/**
 * Keeps Docker from giving a new network the addresses of other hosts. Docker avoids only routes of the scope `link`,
 * and ours have a gateway. So one subnet in each range that Docker would take gets a second route, which is never used.
 */

import { dockerDefaultPools } from '../ip/docker-pools.ts'
import { comparePrefixes, overlaps, type Prefix, prefix } from '../ip/prefix.ts'

export class DockerReservations {
  /** The other hosts' subnets in each network that Docker may create, in ascending order. */
  readonly #subnetsByNetwork = new Map<bigint, Prefix[]>()

  /** The lowest subnet in each of those networks. */
  get subnets(): Prefix[] {
    return [...this.#subnetsByNetwork.values()].flatMap(([lowest]) => lowest ?? [])
  }

  /** Records whether a subnet is routed to another host. Returns true if that changes `subnets`. */
  update(subnet: Prefix, state: 'routed' | 'unrouted'): boolean {
    const pool = dockerDefaultPools.find(({ base }) => overlaps(base, subnet))
    if (!pool) return false
    const { first } = prefix(4, subnet.first, pool.length)
    const before = this.#subnetsByNetwork.get(first) ?? []
    const after = before.filter(({ text }) => text !== subnet.text)
    if (state === 'routed')
      after.splice(after.findLastIndex((each) => comparePrefixes(each, subnet) < 0) + 1, 0, subnet)
    this.#subnetsByNetwork.set(first, after)
    return after[0] !== before[0]
  }
}
