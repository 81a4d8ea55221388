/** The facts about paths that notes and views carry. */

import type { Address, Family } from '../ip/address.ts'
import type { WrapReason } from '../kernel/route.ts'
import type { NodeId } from '../records/record.ts'
import type { Silence } from './probe.ts'

export interface PathSubject {
  readonly node: NodeId
  readonly name: string
  /** The node's subnet. */
  readonly prefix: string
}

/** One of the two hosts is behind NAT, and the other sees it at `seenAt`. */
export interface Nat {
  readonly nat: 'here' | 'there'
  readonly seenAt: string
}

/** A next hop that is on no link of this host. */
export interface OffLink extends Partial<Nat> {
  readonly nextHop: string
  /** Absent if the kernel itself rejected the next hop. */
  readonly lack?: TunnelLack
  readonly port?: number
  readonly silence?: Silence
  /** The MTU of the underlay, if that is too small. */
  readonly mtu?: number
}

export type TunnelLack =
  /** Tunnels are switched off on this host. */
  | 'off'
  /** They are switched off on the other host, or its version has none. */
  | 'not-offered'
  | 'other-port'
  /** The two hosts have no routable address of the same family. */
  | 'no-address'
  /** A tunnel would leave less than the address family's minimum MTU. */
  | 'mtu'
  /** Nobody answers through the tunnel. */
  | 'silent'
  /** Nobody can, because one host has a different address on the outside. */
  | 'behind-nat'

/** Why two hosts, of which at least one encrypts, exchange nothing. */
export type EncryptionLack =
  /** This host requires encryption, and the other one does not offer it. */
  | 'required-here'
  | 'required-there'
  /** The other host does not prove that its key is its own. */
  | 'unproven-key'
  /** Both are hidden, and accept no relay in common. */
  | 'no-relay'

export interface PathView {
  /** The family of the containers' packets. */
  readonly family: Family
  readonly kind: 'direct' | 'vxlan' | 'wireguard' | 'relay'
  /** The name of the relay, if there is one. */
  readonly relay?: string
  /** The next hop, or the far end of the tunnel. */
  readonly endpoint: Address
  readonly wrapped: WrapReason | undefined
  readonly state: 'untested' | 'works' | 'silent'
  readonly untested: 'older-agent' | 'no-gateway' | 'agent-down' | 'not-yet' | undefined
  readonly mtu: number
  readonly rttMs: number | undefined
  /** Wall clock in ms since 1970, or 0 before the first answer. */
  readonly answeredAtMs: number
}
