/** Types for the kernel state that the reconciler manages. The core and the adapters exchange them. */

import type { Address } from '../ip/address.ts'
import type { Pool } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { FirewallNeed, FirewallRefusalsByKind, FirewallSite } from './firewall-needs.ts'
import type { HostAddress, IpAddressOnInterface, NeighbourProxyConfig } from './route.ts'
import type { NftTableDefinition } from './tables/table.ts'

/** The desired state of each resource other than nftables tables. Undefined means that the resource must not exist. */
export interface DesiredResources {
  readonly bridge: DesiredBridgeState
  readonly forwarding: DesiredForwardingState
  readonly opening: DesiredForwardRules | undefined
  readonly survey: FirewallSurveyRequest | undefined
  readonly tunnel: DesiredTunnelState | undefined
  readonly wireguard: DesiredWireguardState | undefined
}

export type ResourceName = keyof DesiredResources

/**
 * A request to bring one kernel resource, such as the bridge or an nftables table, into its desired state. The handler
 * reads the current state and writes only the differences.
 */
export type ResourceReconcileRequest<Names extends ResourceName = ResourceName> =
  | {
      [Name in Names]: ResourceRequest<Name, DesiredResources[Name]> & {
        readonly table?: undefined
      }
    }[Names]
  | TableRequest

export type FirewallReconcileRequest = ResourceReconcileRequest<'opening' | 'survey'>

interface TableRequest extends ResourceRequest<string, unknown> {
  readonly table: NftTableDefinition
}

interface ResourceRequest<Name, State> {
  readonly resource: Name
  readonly desired: State
  /** Makes the adapter rewrite the whole nftables table, even if it considers the table up to date. */
  readonly isResync?: true
}

export interface ResourceReconcileResult {
  /** The error, if the request failed. The resource may or may not exist afterwards. */
  readonly error?: string | undefined
  /** True if the resource was found to be missing and could not be created. */
  readonly isAbsent?: boolean
  /** True if the request failed because a required program, such as `nft` or `wireguard-go`, is not installed. */
  readonly isProgramMissing?: boolean
  /**
   * The parts of the resource, such as a forwarding sysctl, that the kernel adapter had to restore because they were
   * disabled or missing.
   */
  readonly restored?: readonly string[]
  /** A rule that another program keeps putting into the nftables table. */
  readonly foreignRule?: string
  /** Set if the request removed an nftables table that filtered bridge traffic. */
  readonly wasRemoved?: true
  /** The address families in which the request has set the policy of FORWARD to DROP. */
  readonly dropPoliciesSet?: readonly (4 | 6)[]
  readonly findings?: FirewallSurveyFindings
  /** True if the WireGuard device is provided by wireguard-go rather than by the kernel. */
  readonly isUserspace?: boolean
  /** The received-byte counter of each WireGuard peer that has keepalives enabled. */
  readonly counters?: readonly WireguardPeerRxBytes[]
}

export type ResourceFailure = ResourceReconcileResult & { readonly error: string }

/** How many bytes have arrived from a WireGuard peer. */
export interface WireguardPeerRxBytes {
  readonly publicKey: string
  readonly bytes: number
}

/**
 * The desired state of the bridge. Addresses that starling added earlier are removed unless they are in `addresses`.
 * If `name` is empty, no bridge is wanted, and the request only removes old addresses.
 */
export interface DesiredBridgeState {
  readonly name: string
  readonly addresses: readonly Omit<HostAddress, 'ifindex'>[]
  /** The addresses to remove. This agent added them earlier, to the bridge or to another link. */
  readonly former: readonly IpAddressOnInterface[]
  readonly answers: NeighbourProxyConfig
  /**
   * The container ports that were seen leaving the bridge. A change to this list triggers a repair, which reattaches
   * all detached ports.
   */
  readonly strays?: readonly number[]
  /**
   * Whether packets between the bridge's ports traverse the host's firewall. If absent, the setting is left unchanged.
   */
  readonly isFiltered?: boolean
}

/** Requests IP forwarding, both globally and on the interfaces in `links`. */
export interface DesiredForwardingState {
  readonly families: readonly (4 | 6)[]
  readonly links: readonly string[]
}

export interface DesiredTunnelState {
  readonly port: number
  readonly mtu: number
  /**
   * The container bridge's addresses. The tunnel device gets them too, so that masquerading uses a source address that
   * other hosts accept.
   */
  readonly gateways: readonly Address[]
  /** The addresses used for probing alternative paths. The kernel must never pick them as a source by itself. */
  readonly trialAddresses: readonly Address[]
}

/** The desired state of the WireGuard device, without the private key, which only the adapter has. */
export interface DesiredWireguardState extends DesiredTunnelState {
  readonly peers: readonly WireguardPeer[]
}

export interface WireguardPeer {
  /** The peer's WireGuard public key, in base64. */
  readonly publicKey: string
  readonly allowed: readonly Prefix[]
  /** The peer's endpoints, best first. Empty if the peer must initiate the connection. */
  readonly endpoints: readonly { readonly address: Address; readonly port: number }[]
  /** 0 disables keepalives. */
  readonly keepaliveSeconds: number
  /** The number of path tests to this peer that have failed. */
  readonly failures: number
}

/** The traffic to check against other programs' firewall rules. */
export interface FirewallSurveyRequest {
  readonly site: FirewallSite
  readonly needs: readonly FirewallNeed[]
  /** The interfaces that carry the bridge's packets to other hosts. While there are none, the uplink. */
  readonly links: readonly string[]
  readonly isAlone?: boolean
  /** The subnets of some other hosts. */
  readonly remoteSubnets?: readonly Prefix[]
  /** The WireGuard device, if this host relays traffic for other nodes. */
  readonly relay?: string
  readonly outer: readonly TunnelPortAndFamily[]
}

/** Identifies a tunnel's traffic by its UDP port and IP version. */
export interface TunnelPortAndFamily {
  readonly port: number
  readonly family: 4 | 6
}

export interface FirewallSurveyFindings {
  readonly blockage: BlockingFirewallRule | undefined
  /** The tunnel traffic that the host's firewall accepts even without connection tracking. */
  readonly untracked: readonly TunnelPortAndFamily[]
  readonly refusals: FirewallRefusalsByKind
  /** The rules by which Docker drops packets from other hosts to the containers. */
  readonly dockerRules: readonly string[]
  /** The rules that may drop some of the cluster's packets, or all that containers send to the outside. */
  readonly filteringRules: readonly string[]
}

/**
 * A firewall rule or chain policy that drops all connections from the bridge to the interface `link`, or in the
 * opposite direction.
 */
export interface BlockingFirewallRule {
  readonly family: 4 | 6
  /** The interface from which the dropped packets come. Defaults to starling's own bridge. */
  readonly bridge?: string
  readonly link: string
  readonly rule: string
  /** True if the `--open-forward` option would let through the packets that `rule` drops. */
  readonly isOpenable: boolean
}

/** The settings and addresses from which the forward rules are built. The prefixes of each list are disjoint. */
export interface DesiredForwardRules {
  /** True if rules may be added to other programs' chains, as the setting `openForward` allows. */
  readonly opens: boolean
  /** The machines outside the cluster that may reach containers. Undefined leaves that to the host's firewall. */
  readonly allowFrom: readonly Prefix[] | undefined
  readonly bridge: string
  /** The WireGuard device, if this host relays traffic for other nodes. */
  readonly relay: string | undefined
  readonly pools: readonly Pool[]
  /** The pools, without the host's own networks. */
  readonly poolRanges: readonly Prefix[]
  /** The subnets in which this host's containers have addresses. */
  readonly subnets: readonly Prefix[]
  /** The subnets that other hosts route to this one, at most one for each family. */
  readonly activeSubnets: readonly Prefix[]
  readonly announced: readonly Prefix[]
  /** Where the containers of other hosts have their addresses. */
  readonly remoteSubnets: readonly Prefix[]
  /** The other hosts' addresses, subnets and announced prefixes. */
  readonly cluster: readonly Prefix[]
  /** The interfaces that lead to other hosts, tunnels included. */
  readonly uplinks: readonly string[]
  /** The interfaces that have an address. */
  readonly links: readonly string[]
  /** Absent until the host has something to forward. The policy of FORWARD and its exemptions then stay as they are. */
  readonly policy?: DesiredForwardPolicy | undefined
}

/** Limits forwarding on a Docker host to the cluster's traffic, plus whatever the host would forward without starling. */
interface DesiredForwardPolicy {
  /** The families for which the agent has enabled IP forwarding since it last started. */
  readonly switchedOn: readonly (4 | 6)[]
  /** False if the cluster's packets need no exemption from the policy, as after a purge. */
  readonly hasTraffic: boolean
}

/** False if only the policy of FORWARD is left to look after. */
export const needsForwardRules = ({
  opens,
  allowFrom,
  announced,
}: Pick<DesiredForwardRules, 'opens' | 'allowFrom' | 'announced'>): boolean =>
  opens || allowFrom !== undefined || announced.length > 0
