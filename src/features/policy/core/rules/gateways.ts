/**
 * Maps each remote host's gateway address (its address on its container bridge) to that host's main address.
 *
 * A host's own packets have the gateway address as their source when they go through a tunnel, because tunnels accept
 * only sources within the sending node's prefixes.
 */

import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import {
  type Address,
  address,
  compareAddresses,
  isLinkLocal,
} from '../../../../core/ip/address.ts'
import { entryAddressOf, gatewayOf } from '../../../../core/ip/pool.ts'
import type { Prefix } from '../../../../core/ip/prefix.ts'
import type { CoreConfig } from '../../../../core/vocabulary/config.ts'

export interface GatewayAndNodeAddress {
  readonly gateway: Address
  /** The host's main address, which is the source of its packets when they are not tunnelled. */
  readonly node: Address
  /**
   * Set if `gateway` is the host's entry address. It stands for any machine of these prefixes, and `node` is one of
   * them. A rule admits it only if it admits them all.
   */
  readonly listed?: readonly Prefix[]
}

/**
 * For each remote host and IP family, returns the host's bridge address (`gateway`) and its main address (`node`). The
 * result is sorted by `node`.
 */
export const gatewaysOfOtherNodes = (
  { cluster }: Base,
  { self, firewall }: CoreConfig,
): GatewayAndNodeAddress[] =>
  cluster.records
    .records()
    .flatMap(({ origin, claims, nextHops }) =>
      claims.flatMap(({ prefix }) => {
        const node = nextHops.find((each) => each.family === prefix.family && !isLinkLocal(each))
        const isHeld = origin !== self && cluster.holder(prefix)?.origin === origin
        if (!isHeld) return []
        const listed = firewall?.allowFrom?.filter(({ family }) => family === prefix.family) ?? []
        const entries = listed.slice(0, 1).map(({ family, first }) => ({
          gateway: entryAddressOf(prefix),
          node: address(family, first),
          listed,
        }))
        return [...(node ? [{ gateway: gatewayOf(prefix), node }] : []), ...entries]
      }),
    )
    .sort((a, b) => compareAddresses(a.node, b.node))
