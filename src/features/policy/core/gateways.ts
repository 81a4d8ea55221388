/** Knows the other hosts' gateways. A tunnel carries only sources of a node's own prefixes, so the host's packets come from there. */

import type { Base } from '../../../core/feature-part.ts'
import { type Address, compareAddresses, isLinkLocal } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import type { NodeId } from '../../../core/records/record.ts'

export interface NodeGateway {
  readonly gateway: Address
  /** The address that the same packets have on a direct path. */
  readonly node: Address
}

/** Ascending by `node`. A gateway stands for itself if its host has only a link-local address in that family, or none. */
export const gatewaysOf = ({ cluster }: Base, self: NodeId): NodeGateway[] =>
  cluster.records
    .records()
    .flatMap(({ origin, claims, nextHops }) =>
      claims.flatMap(({ prefix }) => {
        const node = nextHops.find((each) => each.family === prefix.family && !isLinkLocal(each))
        const isHeld = origin !== self && cluster.holder(prefix)?.origin === origin
        return node && isHeld ? { gateway: gatewayOf(prefix), node } : []
      }),
    )
    .sort((a, b) => compareAddresses(a.node, b.node))
