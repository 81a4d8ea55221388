/** Types that describe paths in log events and status output. */

import type { Address, Family } from '../ip/address.ts'
import type { EncapsulationReason } from '../kernel/route.ts'
import type { NodeId } from '../records/record.ts'
import type { ProbeFailureReason } from './probe.ts'

export interface DestinationWithPathProblem {
  readonly node: NodeId
  readonly name: string
  /** The node's subnet. */
  readonly prefix: string
}

/**
 * Describes NAT between this host (`here`) and a remote host (`there`). `nat` says which of them is behind NAT, and
 * `seenAt` is that host's address after translation.
 */
export interface DetectedNat {
  readonly nat: 'here' | 'there'
  readonly seenAt: string
}

/** Describes a remote host whose address is not on a directly connected network, so that reaching it needs a tunnel. */
export interface OffLinkNextHopDiagnosis extends Partial<DetectedNat> {
  readonly nextHop: string
  /** Why no tunnel is available. Absent if the kernel itself rejected the next hop. */
  readonly lack?: NoTunnelReason
  readonly port?: number
  readonly silence?: ProbeFailureReason
  /** The MTU of the network between the hosts, if it is too small for a tunnel. */
  readonly mtu?: number
}

export type NoTunnelReason =
  /** Tunnels are switched off on this host. */
  | 'off'
  /** Tunnels are switched off on the other host, or its version does not support them. */
  | 'not-offered'
  | 'other-port'
  /** The two hosts have no routable address of the same family. */
  | 'no-address'
  /** The tunnel's headers would leave an MTU below the minimum that IPv4 or IPv6 requires. */
  | 'mtu'
  /** Probes sent through the tunnel get no answer. */
  | 'silent'
  /** The tunnel cannot work, because one of the hosts is behind NAT. */
  | 'behind-nat'

/** Why no traffic can pass between two hosts, at least one of which uses encryption. */
export type EncryptionRefusalReason =
  /** This host requires encryption, but the peer does not offer it. */
  | 'required-here'
  | 'required-there'
  /** The peer has not proved that it owns its WireGuard key. */
  | 'unproven-key'
  /** Both hosts are behind NAT and have no relay in common. */
  | 'no-relay'

export interface PathView {
  /** The family of the containers' packets. */
  readonly family: Family
  readonly kind: 'direct' | 'vxlan' | 'wireguard' | 'relay'
  /** The name of the relay, if there is one. */
  readonly relay?: string
  /** The next hop, or the far end of the tunnel. */
  readonly endpoint: Address
  readonly wrapped: EncapsulationReason | undefined
  readonly state: 'untested' | 'works' | 'silent'
  readonly untested: 'no-gateway' | 'agent-down' | 'not-yet' | undefined
  readonly mtu: number
  readonly rttMs: number | undefined
  /** When a probe was last answered, in ms since 1970, or 0 before the first answer. */
  readonly answeredAtMs: number
}
