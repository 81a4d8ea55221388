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
  readonly survey: Survey | undefined
  readonly guard: TunnelGuard | undefined
  readonly tunnel: TunnelState | undefined
  readonly killSwitch: KillSwitch | undefined
  readonly wireguard: WireguardState | undefined
  readonly dnsRedirect: DnsRedirect | undefined
}

export type ResourceName = keyof Resources
export type FirewallResource = 'masquerade' | 'opening' | 'guard' | 'killSwitch' | 'dnsRedirect'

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
  readonly findings?: SurveyFindings
  /** The WireGuard device belongs to wireguard-go. */
  readonly isUserspace?: boolean
  /** Those of the WireGuard peers that have a keepalive. */
  readonly counters?: readonly PeerCounter[]
}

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
}

/** Forwarding is on, globally and for the interfaces in `links`. */
export interface Forwarding {
  readonly families: readonly (4 | 6)[]
  readonly links: readonly string[]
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

/** Only packets from these senders, and only from the sender's own prefix, are unwrapped at the port. */
export interface TunnelGuard extends Translation {
  readonly port: number
  readonly senders: readonly { readonly address: Address; readonly prefix: Prefix }[]
  /** False if outer packets bypass connection tracking. */
  readonly isTracked: boolean
}

/** Packets from and to `covered` pass only through the device, and so do those from `hosts` to `sources`. */
export interface KillSwitch extends Translation {
  readonly covered: readonly Prefix[]
  /** This host's own networks inside them. */
  readonly spared: readonly Prefix[]
  /** Containers send no plaintext to these either, because a node may have left, or joined unnoticed. */
  readonly pools: readonly Prefix[]
  /** The parts of the pools to which other programs have routes. */
  readonly aliens: readonly Prefix[]
  /** This host's own prefixes. Packets that the device decrypts for one leave only by the bridge or its `links`. */
  readonly deliveries: readonly { readonly prefix: Prefix; readonly links: readonly string[] }[]
  /** Outer packets from and to this port bypass connection tracking. 0 if none do. */
  readonly untrackedPort: number
}

/** Replaces the sources for which the other end of a device would drop a packet or its reply. */
export interface Translation {
  /** The own addresses of the hosts behind the tunnel. Packets from `sources` to them are masqueraded. */
  readonly hosts: readonly Address[]
  /** This host's container subnets. */
  readonly sources: readonly Prefix[]
  /** The prefixes of all nodes, none inside another. Other sources are foreign. */
  readonly inside: readonly Prefix[]
  /** At most one per family. It replaces foreign sources that enter `device`, unless they come from `bridge`. */
  readonly gateways: readonly Address[]
  readonly device: string
  readonly bridge: string
  /** The host's own UDP packets from this port are never translated. */
  readonly probePort: number
}

/** Packets from `sources` leave with the host's address, unless they go to `inside`. */
export interface Masquerade {
  readonly sources: readonly Prefix[]
  /** Ascending, and none inside another. */
  readonly inside: readonly Prefix[]
  /** Packets that stay on this bridge are not changed. */
  readonly bridge: string
  /** The host's own UDP packets from this port are never translated. */
  readonly probePort: number
}

/** DNS queries to the gateways and to the common address reach the agent, or a fallback while the agent is down. */
export interface DnsRedirect {
  /** The first of each family also gets the queries to the common address. */
  readonly gateways: readonly Address[]
  readonly bridge: string
  /** The first of each family counts. */
  readonly fallbacks: readonly Address[]
}

/** The agent's tables as they were last written. */
export type OwnTables = Partial<Pick<Resources, 'guard' | 'masquerade' | 'killSwitch'>>

/** The traffic for which other programs' firewall rules are read. */
export interface Survey {
  readonly pools: readonly Prefix[]
  readonly bridge: string
  /** The interfaces that carry the bridge's packets to other hosts. */
  readonly links: readonly string[]
  /** The device on which this host relays. */
  readonly relay?: string
  readonly outer: readonly OuterPackets[]
  readonly querying?: readonly DnsQueries[]
}

/** A network of containers that use the agent's resolver. */
export interface DnsClients {
  readonly bridge: string
  readonly from: Prefix
}

export interface DnsQueries extends DnsClients {
  readonly to: Address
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
  readonly dnsBlockage?: Required<Pick<Blockage, 'family' | 'bridge' | 'rule'>>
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
  readonly families: readonly (4 | 6)[]
}
