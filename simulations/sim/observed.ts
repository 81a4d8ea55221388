/** Types for the observed state of a simulated cluster and for violations. */

import type { Lease } from '../../src/core/addresses/lease.ts'
import type { ResolvedClaim } from '../../src/core/claims/prefix-ownership.ts'
import type { Address } from '../../src/core/ip/address.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { NodeId, NodeRecord } from '../../src/core/records/record.ts'
import type { CoreConfig } from '../../src/core/vocabulary/config.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'
import type { UnderlayConditions } from './underlay.ts'

export interface Violation {
  readonly checker: string
  readonly host: string
  readonly message: string
}

/** The state of a running host, as the checkers see it. */
export interface HostSnapshot {
  readonly name: string
  readonly id: NodeId
  readonly config: Pick<CoreConfig, 'pools' | 'metric'>
  /** The latest record that the host has stored about itself. */
  readonly ownRecord: NodeRecord | undefined
  readonly routes: readonly KernelRoute[]
  /** The index of the interface through which the host reaches its peers. */
  readonly uplinkIfindex: number
  /** The index of the tunnel interface, or 0 if there is none. */
  readonly tunnelIfindex: number
  readonly conditionsAt?: (address: Address) => UnderlayConditions | undefined
  /**
   * Called for a route that differs from the expected route. Returns true if it delivers packets anyway, and so is an
   * acceptable detour. Absent if the simulation accepts no detours.
   */
  readonly isDetour?: (route: KernelRoute) => boolean
  /**
   * Returns the node to which this host's WireGuard device delivers a packet addressed to `to`. Absent if the host
   * does not encrypt.
   */
  readonly wireguardRecipient?: (to: Address) => NodeId | undefined
  /** The interface index of the container bridge, if it exists. */
  readonly bridgeIfindex: number | undefined
  /** The leases on the host's disk. */
  readonly leases: readonly Lease[]
  /** Routes that the scenario added on behalf of other programs. */
  readonly alienRoutes: readonly KernelRoute[]
  /** Returns the agent's view of the cluster. Building it is expensive, so it is done only on demand. */
  view(): AgentView
}

/** A group of hosts that can reach each other, and the published state available to them. */
export interface GroupOfConnectedHosts {
  readonly hosts: readonly HostSnapshot[]
  /** All current subnet claims published within this group of hosts, in order of precedence. */
  readonly rankedClaims: readonly ResolvedClaim[]
  /** The latest records of all nodes that have not left or been evicted. */
  readonly records: readonly NodeRecord[]
  /** Nodes whose containers still use addresses in a subnet that the node has lost. */
  readonly nodesUsingLostSubnets: readonly NodeRecord[]
  recordOf(origin: NodeId): NodeRecord | undefined
  /** True if the node's host is unreachable. */
  isUnreachable(origin: NodeId): boolean
  /** True if an attacker's fake node has claimed or announced the prefix. */
  isAttackerPrefix(prefix: Prefix): boolean
}
