/** The rules for the lists in which nodes publish who has their addresses. */

import type { Base } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import { isGone } from '../../../core/liveness/observations.ts'
import { PacedField } from '../../../core/records/paced-field.ts'
import type { Extension, NodeId } from '../../../core/records/record.ts'
import type { Context } from '../../../core/step/context.ts'

const spacingMsMin = 200
/** Keeps the cluster at 200 records a second if all hosts start containers without a pause. */
const spacingMsPerNode = 5

export function pacedList(context: Context, { cluster }: Base, field: Extension): PacedField {
  const spacingMs = () => Math.max(spacingMsMin, spacingMsPerNode * cluster.records.size)
  return new PacedField(context, cluster.records, { field, spacingMs })
}

/** Returns the node that the address is routed to. Only that one may list it. */
export function ownerOf({ cluster, liveness }: Base, address: Address): NodeId | undefined {
  const subnet = cluster.subnetOf(address)
  const holder = subnet && cluster.holder(subnet)?.origin
  return cluster.ownerOf(address, holder, (each) => isGone(liveness.of(each)))
}
