/** The core's configuration, including facts that identify this agent and host. */

import type { Reserve } from './addresses/reserve.ts'
import type { AdmissionMode, ReadCredential } from './admission/credential.ts'
import type { Keyring } from './admission/keyring.ts'
import type { HealthCodec } from './health.ts'
import type { Address } from './ip/address.ts'
import type { Pool } from './ip/pool.ts'
import type { Prefix } from './ip/prefix.ts'
import type { Table } from './kernel/tables/table.ts'
import type { HashText } from './lists/pages.ts'
import type { NodeId, ProvenKey, Seal, WireguardOffer } from './records/record.ts'

export interface CoreConfig {
  readonly self: NodeId
  readonly name: string
  readonly cluster: string
  readonly software: string
  readonly seal: Seal
  readonly hash: HashText
  /** Identifies the host's present boot. Empty if unknown. */
  readonly bootId: string
  /** Wall clock minus monotonic clock, in ms, read once at the start. */
  readonly wallOffsetMs: number
  /** At most one per family. */
  readonly pools: readonly Pool[]
  /** Extra prefixes of other nodes are installed only inside these. */
  readonly accept: readonly Prefix[]
  readonly announce: readonly Prefix[]
  /** Empty if no bridge is managed. */
  readonly bridge: string
  /** Addresses that are granted only on request. */
  readonly reserve: readonly Reserve[]
  /** Absent if starling must not touch the host's firewall. */
  readonly firewall?: FirewallConfig
  readonly tunnel?: TunnelConfig
  /** Absent if encryption is off. */
  readonly encryption?: EncryptionConfig
  /** Named even if encryption is off, because an earlier run may have left it. */
  readonly wireguardDevice?: string
  /** Addresses that 1:1 NAT gives this host's next hops. At most one per family. */
  readonly publicAddresses?: readonly Address[]
  /** Overrides the measured MTU of all paths. */
  readonly mtu?: number | undefined
  /** Makes unclaimed addresses of the pools unreachable. Otherwise the host's other routes apply. */
  readonly refusesUnclaimed?: boolean
  /** The routing table, unless it is main. */
  readonly table?: number
  /** Kernel priority of owned routes. */
  readonly metric: { readonly 4: number; readonly 6: number }
  /** TCP port of the peer protocol, and UDP port of probes. */
  readonly port: number
  /** True if there are configured or remembered nodes to wait for. */
  readonly seeded: boolean
  readonly discovers?: boolean
  /** The tables of all features, whether they are on or off. */
  readonly tables?: readonly Table[]
  /** An orchestrator lists the hosts, by `hosts-listed`. */
  readonly hasInventory?: boolean
  readonly timing: CoreTiming
  readonly limits: CoreLimits
  readonly admission?: AdmissionConfig
  /** Absent without a cluster key. */
  readonly keyring?: Keyring
  /** The settings whose full effect waits until all nodes can follow. */
  readonly staged?: readonly string[]
  readonly health: HealthCodec
}

export interface AdmissionConfig {
  /** `signed`: nodes need a certificate from the operator. */
  readonly mode: AdmissionMode
  readonly read: ReadCredential
  /** This node's own, from a file or a join token. */
  readonly certificate?: Uint8Array
  /** Addresses at which this node accepts peers. */
  readonly listen: readonly Address[]
}

/** Settings for tunnels to hosts behind routers. */
export interface TunnelConfig {
  readonly device: string
  /** Identifies packets of the tunnel. */
  readonly id: number
  readonly port: number
  /** Use the tunnel also for hosts on the same LAN. */
  readonly isAlways: boolean
}

/** The core never sees the private key. */
export interface EncryptionConfig {
  readonly offer: Omit<WireguardOffer, 'relays' | 'isUserspace'>
  isProven(key: ProvenKey, node: NodeId): boolean
}

export interface FirewallConfig {
  readonly masquerades: boolean
  /** Prefixes inside the network in addition to those that nodes have. */
  readonly inside: readonly Prefix[]
  /** Prefixes that nodes may announce. They count as inside unless a network of this host overlaps them. */
  readonly accepted: readonly Prefix[]
  /** Lets packets to and from the bridge pass although other programs' rules would drop them. */
  readonly opens: boolean
}

/** Limits on what other nodes can cost this one. Beyond them the newest unknown nodes are ignored. */
export interface CoreLimits {
  /** Known nodes. Twice as many tombstones and fences are remembered. */
  readonly nodes: number
  readonly routes: number
  /** The characters in the lists of all other nodes. */
  readonly listsSize: number
}

export const defaultLimits: CoreLimits = { nodes: 4_096, routes: 4_096, listsSize: 256 * 2 ** 20 }

/** All in ms. */
export interface CoreTiming {
  /** How long a tentative claim must go unopposed before it is confirmed. */
  readonly settleMs: number
  /**
   * How long a node must be seen as the holder before its claim is protected, and how long other nodes have to report
   * what they saw.
   */
  readonly tenureMs: number
  readonly joinTimeoutMs: number
  readonly discoveryMs: number
  readonly antiEntropyMs: number
  readonly watchMs: number
  /** How long a node must be gone before it is evicted if another node has its address. */
  readonly displacedMs: number
  /** How long a node and its host must be gone before the node is evicted. */
  readonly reclaimMs: number
  readonly tombstoneMs: number
  readonly resyncMs: number
  /** Minimum time between two publications of changed exclusions. */
  readonly exclusionMs: number
  /** Delay before changed records are stored. */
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
