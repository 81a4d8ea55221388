/** Finds the node that an address belongs to, from one node's point of view. */

import type { Address } from '../../ip/address.ts'
import { containsAddress } from '../../ip/prefix.ts'
import type { NodeId, NodeRecord } from '../../records/record.ts'
import type { AgentView, RouteView } from '../../vocabulary/view.ts'

export function findAddressOwner(view: AgentView, address: Address): NodeRecord | undefined {
  const records = allNodeRecords(view)
  const of = (origin: NodeId | undefined) => records.find((record) => record.origin === origin)
  const host = records.find(({ nextHops }) => nextHops.some(({ text }) => text === address.text))
  if (host) return host
  const kept = view.routes.find(
    ({ kind, prefix }) => kind === 'kept' && containsAddress(prefix, address),
  )
  if (kept) return of(kept.origin)
  const isKeptHere = view.kept.some(
    ({ lease, lostTo }) => lostTo === '' && lease.address.text === address.text,
  )
  if (isKeptHere) return view.own
  const claim = view.claims.find(
    ({ claim: { prefix }, standing }) => standing === 'winner' && containsAddress(prefix, address),
  )
  return claim ? of(claim.origin) : announcerOf(records, address)
}

/** Picks the route that the kernel would use among all that contain the address. */
export const longestMatchingRoute = (
  routes: readonly RouteView[],
  address: Address,
): RouteView | undefined =>
  routes
    .filter(({ prefix }) => containsAddress(prefix, address))
    .sort((a, b) => b.prefix.length - a.prefix.length)[0]

/** Returns every node's record. This node's record comes first, in its most recent state. */
export const allNodeRecords = ({ own, nodes, self }: AgentView): readonly NodeRecord[] => [
  own,
  ...nodes.map(({ record }) => record).filter(({ origin }) => origin !== self),
]

/**
 * Returns the record of the node that announces a route to `address`. If several nodes do, the longest prefix wins.
 */
function announcerOf(records: readonly NodeRecord[], address: Address): NodeRecord | undefined {
  const found = records.flatMap((record) =>
    record.extras
      .filter((extra) => containsAddress(extra, address))
      .map(({ length }) => ({ record, length })),
  )
  return found.sort((a, b) => b.length - a.length)[0]?.record
}
