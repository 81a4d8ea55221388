/** Counts the connections that are on the fast path. The kernel shows flows only as a flag of their conntrack entries. */

import { type ConntrackEntry, dumpConntrackEntries } from '../../adapters/netlink/conntrack.ts'
import type { NetlinkRequestSocket } from '../../adapters/netlink/netlink-request-socket.ts'
import type { Address } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'

/** Counts those with both ends in `pools`, because the operator may have a flowtable too. */
export async function countOffloadedIn(
  socket: NetlinkRequestSocket,
  pools: readonly Prefix[],
): Promise<number> {
  let count = 0
  for (const { family, first, last } of pools)
    count += await countOffloaded(socket, family, (ends) =>
      ends.every((end) => first <= end && end <= last),
    )
  return count
}

export const countOffloadedBetween = (
  socket: NetlinkRequestSocket,
  { from, to }: Readonly<Record<'from' | 'to', Address>>,
): Promise<number> =>
  countOffloaded(
    socket,
    from.family,
    (ends) => ends.includes(from.value) && ends.includes(to.value),
  )

/** `matches` gets the addresses of the client and the server, which for a service is the container that answers. */
async function countOffloaded(
  socket: NetlinkRequestSocket,
  family: Address['family'],
  matches: (ends: readonly bigint[]) => boolean,
): Promise<number> {
  const select = ({ isOffloaded, original, reply }: ConntrackEntry) =>
    (isOffloaded && matches([original.from, reply.from])) || undefined
  return (await dumpConntrackEntries(socket, { family, isOffloaded: true }, select)).length
}
