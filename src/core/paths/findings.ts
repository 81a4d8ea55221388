/** The facts about paths that notes and views carry. */

import type { NodeId } from '../cluster/record.ts'
import type { WrapReason } from '../host/route.ts'
import type { Address, Family } from '../ip/address.ts'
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

export type EncryptionNote =
  | { readonly code: 'encryption-failed'; readonly error: string; readonly isProgramMissing?: true }
  | { readonly code: 'encryption-in-userspace' }
  | {
      readonly code: 'encryption-refused'
      readonly node: NodeId
      readonly name: string
      readonly why: Exclude<EncryptionLack, 'no-relay'>
    }
  /** `outside`: the address at which other sites see this host. */
  | {
      readonly code: 'relay-missing'
      readonly node: NodeId
      readonly name: string
      readonly outside: string
    }
  | { readonly code: 'relays-changed'; readonly names: readonly string[] }
  /** The ports that must let packets in, or 0 for a host that only sends first. `relay`: a name, or empty. */
  | ({
      readonly code: 'encrypted-path-silent'
      readonly silence: Silence
      readonly port: number
      readonly ownPort: number
      readonly relay: string
      /** The addresses that were tried. */
      readonly endpoints: readonly string[]
      /** Where the other agent sees this host, if that is not its `publicAddress`. */
      readonly seenAt?: string
    } & PathSubject)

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
