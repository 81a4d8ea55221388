/** Types for the observed state of a simulated cluster and for violations. */

import type { Lease } from '../../src/core/addresses/lease.ts'
import type { Standing } from '../../src/core/claims/ownership.ts'
import type { CoreConfig } from '../../src/core/config.ts'
import type { Address } from '../../src/core/ip/address.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { NodeId, NodeRecord } from '../../src/core/records/record.ts'
import type { AgentView } from '../../src/core/view.ts'
import type { Conditions } from './underlay.ts'

export interface Violation {
  readonly checker: string
  readonly host: string
  readonly what: string
}

/** A running host as seen from outside. */
export interface Observed {
  readonly name: string
  readonly id: NodeId
  readonly config: Pick<CoreConfig, 'pools' | 'metric'>
  /** The last record that it stored. */
  readonly own: NodeRecord | undefined
  readonly routes: readonly KernelRoute[]
  /** The interface that leads to its peers. */
  readonly uplink: number
  /** The tunnel interface, or 0. */
  readonly tunnel: number
  readonly conditionsAt?: (address: Address) => Conditions | undefined
  /** True if the route works, so that it need not be the best. */
  readonly isDetour?: (route: KernelRoute) => boolean
  /** Present if the host encrypts. Returns the node at which a packet to the address arrives. */
  readonly behindWireguard?: (to: Address) => NodeId | undefined
  /** The container bridge. */
  readonly bridge: number | undefined
  /** Stored leases. */
  readonly leases: readonly Lease[]
  /** Alien routes that the scenario added. */
  readonly planted: readonly KernelRoute[]
  /** Expensive, so it is computed on request. */
  view(): AgentView
}

/** Hosts that can reach each other, and everything that they can know. */
export interface Island {
  readonly hosts: readonly Observed[]
  /** All present claims that were published here, by precedence. */
  readonly standings: readonly Standing[]
  /** The latest records of all nodes that have not ended. */
  readonly records: readonly NodeRecord[]
  /** Nodes that keep addresses of lost subnets. */
  readonly keepers: readonly NodeRecord[]
  recordOf(origin: NodeId): NodeRecord | undefined
  /** True if the node's host is unreachable. */
  isGone(origin: NodeId): boolean
  /** True if an invented node wants a route to the prefix. */
  isStrange(prefix: Prefix): boolean
}
