/** Finds other nodes on the LAN. The results are only hints about whom to dial. */

import type { Event } from '../core/event.ts'
import type { Address } from '../core/ip/address.ts'
import type { Rng } from '../core/step/rng.ts'
import type { Clock } from './clock.ts'

export type DiscoveryEvent = Extract<Event, { type: 'neighbours-found' | 'problem-reported' }>

export interface DiscoveryOptions {
  readonly cluster: string
  /** Each key gives a name to be found by. If empty, anybody who knows the cluster's name can find this node. */
  readonly clusterKeys: () => readonly Uint8Array[]
  /** The port at which others can dial this node. Undefined if it only asks and never answers. */
  readonly port: number | undefined
  readonly clock: Clock
  readonly rng: Rng
}

export interface Discovery {
  /**
   * Delivers the complete list whenever it changes. Every neighbour on it was found on the followed link, from an
   * address on that link. The list is bounded, malformed packets never throw, and floods are not read.
   */
  start(deliver: (event: DiscoveryEvent) => void): void
  /** Moves discovery to this link, or stops it if the link is empty. Repeating the call changes nothing. */
  follow(uplink: { readonly link: string; readonly nextHops: readonly Address[] }): void
  /** Announces that this one is leaving the link. */
  stop(): Promise<void>
}
