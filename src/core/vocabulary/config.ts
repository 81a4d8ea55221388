/** The core's configuration, including facts that identify this agent and host. */

import type { ReservedRange } from '../addresses/reserved-range.ts'
import type { AdmissionMode, CredentialVerifier } from '../admission/credential.ts'
import type { Keyring } from '../admission/keyring.ts'
import type { Address } from '../ip/address.ts'
import type { Pool } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { FirewallNeed } from '../kernel/firewall-needs.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import type { StringHasher } from '../lists/pages.ts'
import type {
  AdvertisedWireguardSettings,
  EntrySigner,
  NodeId,
  PublicKeyWithProof,
} from '../records/record.ts'
import type { HealthReportCodec } from './health.ts'

export interface CoreConfig {
  readonly self: NodeId
  readonly name: string
  readonly cluster: string
  readonly software: string
  readonly signEntry: EntrySigner
  readonly hash: StringHasher
  /** Identifies the host's present boot. Empty if unknown. */
  readonly bootId: string
  /** The wall clock minus the monotonic clock, in ms. Measured once, when the agent starts. */
  readonly wallOffsetMs: number
  /** The pools from which subnets are claimed, at most one per address family. */
  readonly pools: readonly Pool[]
  /**
   * The allowlist for extra prefixes, which other nodes announce besides their subnets. This host routes to an extra
   * prefix only if it lies inside a prefix on this list.
   */
  readonly accept: readonly Prefix[]
  readonly announce: readonly Prefix[]
  /** The name of the container bridge. Empty if the agent manages no bridge. */
  readonly bridge: string
  /** Addresses that are never allocated automatically. A container gets one only by asking for that address. */
  readonly reserve: readonly ReservedRange[]
  /** Absent if starling must not touch the host's firewall. */
  readonly firewall?: FirewallConfig
  readonly tunnel?: TunnelConfig
  /** Absent if encryption is off. */
  readonly encryption?: EncryptionConfig
  /**
   * The name of the WireGuard device. Set even if encryption is off, because an earlier run may have left the device
   * behind.
   */
  readonly wireguardDevice?: string
  /** This host's public addresses under 1:1 NAT, at most one per family. */
  readonly publicAddresses?: readonly Address[]
  /** Overrides the measured MTU of all paths. */
  readonly mtu?: number | undefined
  /**
   * If true, pool addresses outside every node's subnet are made unreachable. Otherwise packets to them follow the
   * host's other routes.
   */
  readonly refusesUnclaimed?: boolean
  /** The id of the routing table. Absent for the main table. */
  readonly table?: number
  /** The setting `metric`, by address family. `routeMetricFor` gives the metric of a route. */
  readonly metric: { readonly 4: number; readonly 6: number }
  /** TCP port of the peer protocol, and UDP port of probes. */
  readonly port: number
  /** True if this node has seeds (nodes to join through), either configured or remembered from an earlier run. */
  readonly hasSeeds: boolean
  readonly isDiscoveryEnabled?: boolean
  /** True if no other host has the cluster's key yet, so that there is neither a peer nor a rival to wait for. */
  readonly isFounder?: boolean
  /** The nftables tables of all features, whether enabled or not. */
  readonly featureTables?: readonly NftTableDefinition[]
  /** The traffic that the host's firewall must admit. */
  readonly firewallNeeds?: readonly FirewallNeed[]
  /** True if an orchestrator supplies the list of hosts, through `hosts-listed` events. */
  readonly hasInventory?: boolean
  readonly timing: CoreTiming
  readonly limits: CoreLimits
  readonly admission?: AdmissionConfig
  /** The cluster's shared key and its recent rotations. Absent if the cluster has no key. */
  readonly keyring?: Keyring
  /**
   * The settings that are being rolled out across the cluster. Each is enforced only once all nodes are ready for it.
   */
  readonly staged?: readonly string[]
  readonly healthCodec: HealthReportCodec
}

export interface AdmissionConfig {
  /** Who may join the cluster. In `signed` mode, nodes need a certificate from the operator. */
  readonly mode: AdmissionMode
  readonly verifyCredential: CredentialVerifier
  /** This node's certificate, from a file or a join token. */
  readonly certificate?: Uint8Array
  /** Addresses at which this node accepts peers. */
  readonly listen: readonly Address[]
}

/** Settings for the VXLAN tunnel, which carries traffic to hosts that are not on this host's LAN. */
export interface TunnelConfig {
  readonly device: string
  /** The VXLAN network identifier (VNI) of the tunnel's packets. */
  readonly id: number
  readonly port: number
  /** Use the tunnel also for hosts on the same LAN. */
  readonly isUsedOnLan: boolean
}

/** WireGuard settings. The core never sees the private key. */
export interface EncryptionConfig {
  readonly advertised: Omit<AdvertisedWireguardSettings, 'relays' | 'isUserspace'>
  isKeyProven(key: PublicKeyWithProof, node: NodeId): boolean
}

export interface FirewallConfig {
  readonly masquerades: boolean
  /**
   * Destinations that count as inside the cluster, in addition to the nodes' own prefixes. Traffic to them is not
   * masqueraded.
   */
  readonly internalPrefixes: readonly Prefix[]
  /**
   * Prefixes that nodes may announce. The firewall treats them as internal to the cluster, unless they overlap one of
   * this host's networks.
   */
  readonly accepted: readonly Prefix[]
  /** If true, the cluster's packets are let through where other programs' firewall rules would drop them. */
  readonly opensForwarding: boolean
  /** The machines outside the cluster that may reach containers. If absent, the host's firewall decides. */
  readonly allowFrom?: readonly Prefix[]
}

/** Limits on the resources that other nodes can consume on this node. At the limit, new nodes are ignored. */
export interface CoreLimits {
  /**
   * The maximum number of known nodes. The agent also remembers up to twice as many departed nodes and released
   * prefixes.
   */
  readonly nodes: number
  readonly routes: number
  /** Maximum total size of the container lists that other nodes publish, in characters. */
  readonly listsSize: number
}

export const defaultLimits: CoreLimits = { nodes: 4_096, routes: 4_096, listsSize: 256 * 2 ** 20 }

/** The core's delays, intervals and timeouts, all in ms. */
export interface CoreTiming {
  /** How long a node's tentative claim to a subnet must go unopposed before the node confirms it. */
  readonly settleMs: number
  /**
   * How long a node must hold a prefix before other nodes vote for it against a conflicting claim. Also how long each
   * vote lasts.
   */
  readonly tenureMs: number
  readonly joinTimeoutMs: number
  readonly discoveryMs: number
  readonly antiEntropyMs: number
  readonly watchMs: number
  /** The delay before a node is evicted after another node has taken over its address. */
  readonly displacedMs: number
  /** How long a node and its host must be gone before the node is evicted. */
  readonly reclaimMs: number
  readonly tombstoneMs: number
  readonly resyncMs: number
  /** Minimum time between two announcements of the address ranges that this host cannot route. */
  readonly exclusionMs: number
  /** Delay before changed node records are written to the cache on disk. */
  readonly rememberMs: number
  /** How long a container must be missing before its address is freed. Also the interval between checks. */
  readonly leakMs: number
}

export const defaultTiming: CoreTiming = {
  settleMs: 600,
  tenureMs: 60_000,
  joinTimeoutMs: 30_000,
  discoveryMs: 3_000,
  antiEntropyMs: 5_000,
  watchMs: 1_000,
  displacedMs: 60_000,
  reclaimMs: 24 * 3_600_000,
  tombstoneMs: 7 * 24 * 3_600_000,
  resyncMs: 300_000,
  exclusionMs: 1_000,
  rememberMs: 2_000,
  leakMs: 60_000,
}
