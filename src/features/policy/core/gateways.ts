/**
 * Maps other hosts' gateways to their host addresses. A tunnel carries only source addresses from a node's own
 * prefixes, so a host's tunnelled packets come from its gateway.
 */

import type { Base } from '../../../core/feature-part.ts'
import { type Address, compareAddresses, isLinkLocal } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import type { NodeId } from '../../../core/records/record.ts'

export interface NodeGateway {
  readonly gateway: Address
  /** The host's own address, which its packets have on a direct path. */
  readonly node: Address
}

/**
 * Returns the other hosts' gateways, sorted by `node`. Omits a gateway whose host has no routable address in that
 * family.
 */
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
