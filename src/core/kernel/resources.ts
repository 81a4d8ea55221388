/** The kinds of kernel state that the reconciler keeps, as the core and the adapters exchange them. */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { BridgeAnswers, HostAddress, LinkAddress } from './route.ts'
import type { Table } from './tables/table.ts'

/** The desired state of each resource that is no table. Undefined means that it must not exist. */
export interface Resources {
  readonly bridge: BridgeState
  readonly forwarding: Forwarding
  readonly opening: Opening | undefined
  readonly survey: Survey | undefined
  readonly transit: Transit
  readonly tunnel: TunnelState | undefined
  readonly wireguard: WireguardState | undefined
}

export type ResourceName = keyof Resources

/** Asks an adapter to read a resource and to write what differs. */
export type ResourceRequest<Names extends ResourceName = ResourceName> =
  | { [Name in Names]: Request<Name, Resources[Name]> & { readonly table?: undefined } }[Names]
  | TableRequest

export type FirewallRequest = ResourceRequest<'opening' | 'survey' | 'transit'>

interface TableRequest extends Request<string, unknown> {
  readonly table: Table
  /** Asks to write everything, even if no change of the table is known. */
  readonly isResync?: true
}

interface Request<Name, State> {
  readonly resource: Name
  readonly desired: State
}

export interface ResourceOutcome {
  /** Absent if the resource is as desired. An error alone proves nothing about its state. */
  readonly error?: string | undefined
  /** The adapter saw that the resource does not exist, and could not create it. */
  readonly isAbsent?: boolean
  /** The program that the adapter needs is not installed. */
  readonly isProgramMissing?: boolean
  /** The parts that were off or gone, and that the adapter put back. */
  readonly restored?: readonly string[]
  /** A table that filtered the bridge was there, and is gone. */
  readonly wasRemoved?: true
  readonly findings?: SurveyFindings
  /** The WireGuard device belongs to wireguard-go. */
  readonly isUserspace?: boolean
  /** Counters for the WireGuard peers that have a keepalive. */
  readonly counters?: readonly PeerCounter[]
}

export type ResourceFailure = ResourceOutcome & { readonly error: string }

/** How many bytes have arrived from a WireGuard peer. */
export interface PeerCounter {
  readonly publicKey: string
  readonly bytes: number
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
  /** Whether packets between its ports pass the host's firewall. Absent to leave that as it is. */
  readonly isFiltered?: boolean
}

/** Forwarding is on, globally and for the interfaces in `links`. */
export interface Forwarding {
  readonly families: readonly (4 | 6)[]
  readonly links: readonly string[]
}

/** A host with Docker forwards the cluster's packets, and otherwise only what it would forward without starling. */
export interface Transit {
  readonly pools: readonly Prefix[]
  /** The families in which this run of the agent has switched forwarding on. */
  readonly switchedOn: readonly (4 | 6)[]
  /** Undefined if the host forwards nothing for the cluster. */
  readonly traffic: OwnTraffic | undefined
}

/** The packets that this host forwards for the cluster. */
export interface OwnTraffic {
  readonly bridge: string
  /** The device on which this host relays. */
  readonly relay: string | undefined
  /** True with `openForward`. */
  readonly opens: boolean
  readonly subnets: readonly Prefix[]
  readonly announced: readonly Prefix[]
  /** The addresses with which announced prefixes may exchange packets. It may be empty if nothing is announced. */
  readonly cluster: readonly Prefix[]
}

export interface TunnelState {
  readonly port: number
  readonly mtu: number
  /** MASQUERADE takes an address of the device, and other hosts admit only addresses of this node's subnets. */
  readonly gateways: readonly Address[]
  /** Probes of a candidate travel between these. The kernel must never choose them as a source. */
  readonly trialAddresses: readonly Address[]
}

/** The adapter has the private key. */
export interface WireguardState extends TunnelState {
  readonly peers: readonly WireguardPeer[]
}

export interface WireguardPeer {
  /** In base64. */
  readonly publicKey: string
  readonly allowed: readonly Prefix[]
  /** Best first. Empty if the peer must send first. */
  readonly endpoints: readonly { readonly address: Address; readonly port: number }[]
  /** 0 for none. */
  readonly keepaliveSeconds: number
  /** Increases with each test that the peer fails. */
  readonly failures: number
}

/** The traffic for which other programs' firewall rules are read. */
export interface Survey {
  readonly pools: readonly Prefix[]
  readonly bridge: string
  /** The interfaces that carry the bridge's packets to other hosts. */
  readonly links: readonly string[]
  /** The device on which this host relays. */
  readonly relay?: string
  readonly outer: readonly OuterPackets[]
  readonly inbound?: readonly Inbound[]
}

/** TCP and UDP from a network of containers to a port of this host. */
export interface Inbound {
  readonly bridge: string
  readonly from: Prefix
  readonly to: Address
  readonly port: number
}

/** The UDP packets of a tunnel. */
export interface OuterPackets {
  readonly port: number
  readonly family: 4 | 6
}

export interface SurveyFindings {
  readonly blockage: Blockage | undefined
  /** The outer packets that the host's rules are known to pass without connection tracking. */
  readonly untracked: readonly OuterPackets[]
  readonly inboundBlockage?: Required<Pick<Blockage, 'family' | 'bridge' | 'rule'>>
}

/** A rule or policy that drops all connections from the bridge to `link`, or back. */
export interface Blockage {
  readonly family: 4 | 6
  /** Set if the packets come from another interface than the bridge. */
  readonly bridge?: string
  readonly link: string
  readonly rule: string
  /** True if `--open-forward` would let them pass. */
  readonly isOpenable: boolean
}

/** Lets packets to and from the bridge pass although other programs' rules would drop them. */
export interface Opening {
  /** Packets that enter and leave by this device pass too. */
  readonly relay?: string
  readonly bridge: string
  /** Set if the bridge is the operator's. On a host with Docker, it is then opened only for these addresses. */
  readonly pools?: readonly Prefix[]
  readonly families: readonly (4 | 6)[]
}
