/** Finds the node that an address is routed to. Only that node is trusted to say which container has the address. */

import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../../core/ip/address.ts'
import { isHostGone } from '../../../../core/liveness/failure-report-store.ts'
import type { NodeId } from '../../../../core/records/record.ts'

export function nodeOwningAddress(
  { cluster, liveness }: Base,
  address: Address,
): NodeId | undefined {
  const subnet = cluster.subnetOf(address)
  const holder = subnet && cluster.holder(subnet)?.origin
  return cluster.ownerOf(address, holder, (each) => isHostGone(liveness.stateOf(each)))
}
