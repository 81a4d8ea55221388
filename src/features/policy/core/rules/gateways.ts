/**
 * Maps each remote host's gateway address (its address on its container bridge) to that host's main address.
 *
 * A host's own packets have the gateway address as their source when they go through a tunnel, because tunnels accept
 * only sources within the sending node's prefixes.
 */

import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import { type Address, compareAddresses, isLinkLocal } from '../../../../core/ip/address.ts'
import { gatewayOf } from '../../../../core/ip/pool.ts'
import type { NodeId } from '../../../../core/records/record.ts'

export interface GatewayAndNodeAddress {
  readonly gateway: Address
  /** The host's main address, which is the source of its packets when they are not tunnelled. */
  readonly node: Address
}

/**
 * For each remote host and IP family, returns the host's bridge address (`gateway`) and its main address (`node`). The
 * result is sorted by `node`.
 */
export const gatewaysOfOtherNodes = ({ cluster }: Base, self: NodeId): GatewayAndNodeAddress[] =>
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
