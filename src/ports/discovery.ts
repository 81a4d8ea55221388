/** Finds other nodes on the LAN. The results are only hints about whom to dial. */

import type { Address } from '../core/ip/address.ts'
import type { Rng } from '../core/step/rng.ts'
import type { AgentEvent } from '../core/vocabulary/event.ts'
import type { Clock } from './clock.ts'

export type DiscoveryEvent = Extract<AgentEvent, { type: 'neighbours-found' | 'problem-reported' }>

export interface DiscoveryOptions {
  readonly cluster: string
  /**
   * Returns the cluster's secret keys. The node is advertised under one name derived from each key. Without keys,
   * anyone who knows the cluster's name can find the node.
   */
  readonly clusterKeys: () => readonly Uint8Array[]
  /** The port at which peers can dial this node. If undefined, the node sends queries but never responds to any. */
  readonly port: number | undefined
  readonly clock: Clock
  readonly rng: Rng
}

export interface Discovery {
  /**
   * Starts discovery, and delivers the complete list of neighbours whenever it changes. Only neighbours with an address
   * on the link given to `setUplink` are listed. The list is bounded, malformed packets never throw, and floods are
   * dropped unread.
   */
  start(deliver: (event: DiscoveryEvent) => void): void
  /** Moves discovery to the given link, or suspends it if `link` is an empty string. Idempotent. */
  setUplink(uplink: { readonly link: string; readonly nextHops: readonly Address[] }): void
  /** Stops discovery, and announces on the local network that this node is leaving. */
  stop(): Promise<void>
}
