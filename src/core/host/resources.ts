/** The kinds of kernel state that the reconciler keeps, as the core and the adapters exchange them. */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { BridgeAnswers, HostAddress, LinkAddress } from './route.ts'

/** The desired state of each resource. Undefined means that it must not exist. */
export interface Resources {
  readonly bridge: BridgeState
  readonly forwarding: Forwarding
  readonly masquerade: Masquerade | undefined
  readonly opening: Opening | undefined
  readonly guard: TunnelGuard | undefined
  readonly tunnel: TunnelState | undefined
}

export type ResourceName = keyof Resources
export type FirewallResource = 'masquerade' | 'opening' | 'guard'

/** Asks an adapter to read a resource and to write what differs. */
export type ResourceRequest<Names extends ResourceName = ResourceName> = {
  [Name in Names]: { readonly resource: Name; readonly desired: Resources[Name] }
}[Names]

export interface ResourceOutcome {
  /** Empty if the resource is as desired. An error alone says nothing about its state. */
  readonly error: string
  /** The adapter saw that the resource does not exist, and could not create it. */
  readonly isAbsent?: boolean
  /** The program that the adapter needs is not installed. */
  readonly isProgramMissing?: boolean
  /** The parts that were off or gone, and that the adapter put back. */
  readonly restored?: readonly string[]
}

/** The bridge has no other addresses with our protocol number. With an empty name only `former` matters. */
export interface BridgeState {
  readonly name: string
  readonly addresses: readonly Omit<HostAddress, 'ifindex'>[]
  /** Addresses that this agent added on any link, and that must go. */
  readonly former: readonly LinkAddress[]
  readonly answers: BridgeAnswers
  /** Indexes of the ports that are known to have left the bridge. All such ports are put back. */
  readonly strays?: readonly number[]
}

/** Forwarding is on, globally and for the interfaces in `links`. */
export interface Forwarding {
  readonly families: readonly (4 | 6)[]
  readonly links: readonly string[]
}

export interface TunnelState {
  readonly port: number
  /** The outer packets are IPv6, which needs more room. */
  readonly isOverIpv6: boolean
}

/** Each agent in a network namespace has its own device. */
export const tunnelDevice = (protocol: number): string =>
  protocol === 83 ? 'starling-x' : `starling-x${protocol}`

/** Only packets from these senders, and only from the sender's own prefix, are unwrapped at the port. */
export interface TunnelGuard {
  readonly port: number
  readonly senders: readonly { readonly address: Address; readonly prefix: Prefix }[]
}

/** Packets from `sources` leave with the host's address, unless they go to `inside`. */
export interface Masquerade {
  readonly sources: readonly Prefix[]
  /** Ascending, and none inside another. */
  readonly inside: readonly Prefix[]
  /** Packets that stay on this bridge are not changed. */
  readonly bridge: string
}

/** Lets packets to and from the bridge pass although other programs' rules would drop them. */
export interface Opening {
  readonly bridge: string
  readonly families: readonly (4 | 6)[]
}
