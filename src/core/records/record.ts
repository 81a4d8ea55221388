/** A node's record or tombstone: the unit that is signed, gossiped and stored. */

import type { Address } from '../ip/address.ts'
import type { PackedAddressList } from '../ip/address-list.ts'
import type { Pool } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import { isDeepEqual } from '../step/equal.ts'

/** A libp2p peer id in base58 (`12D3Koo...`). It contains the node's public key. */
export type NodeId = string & { readonly brand: 'NodeId' }

/**
 * A record's version, compared by incarnation and then by seqno. Only the node that owns the record raises them. The
 * incarnation rises at each start, and when the node refutes a report or eviction. The seqno rises at each change.
 */
export interface RecordVersion {
  readonly incarnation: number
  readonly seqno: number
}

export interface SubnetClaim {
  readonly prefix: Prefix
  readonly fence: number
  readonly state: 'tentative' | 'confirmed'
  /** True once an address in the subnet has been leased. */
  readonly used: boolean
  /** When the claim was confirmed, by the claiming node's wall clock in ms since 1970. 0 while tentative. */
  readonly confirmedAtMs: number
}

/** One node's vote on who holds a prefix that several nodes claim. */
export interface OwnershipVote {
  readonly prefix: Prefix
  /** The node that held the prefix before other nodes also claimed it, according to the report's author. */
  readonly holder: NodeId
}

/**
 * Why a node does not answer. `agent-down`: the host responds, but its agent does not. `host-down`: the host does not
 * respond at all. `displaced`: another node now has its address.
 */
export type NodeFailureState = 'agent-down' | 'host-down' | 'displaced'

/** A report that a monitored node has failed. */
export interface FailureReport {
  readonly node: NodeId
  /**
   * The failed node's incarnation number at the time of the report. The node can refute the report by publishing a
   * higher number.
   */
  readonly incarnation: number
  /**
   * The reporting node's own incarnation number at the time of the report. The report expires when that node publishes
   * a higher number.
   */
  readonly observer: number
  readonly state: NodeFailureState
}

/**
 * A subnet owner's decision that the listed addresses belong to `node`. It prevents duplicate addresses while the
 * subnet's previous owner still has containers there.
 */
export interface AddressOwnershipDecision extends PackedAddressList {
  /** The node that may use the listed addresses: either the subnet's current owner or a previous owner. */
  readonly node: NodeId
}

export interface PrefixFencingToken {
  readonly prefix: Prefix
  readonly fence: number
}

/**
 * Advertises that the host accepts VXLAN packets at its routable addresses. Another tunnel protocol would need its own
 * field.
 */
export interface AdvertisedTunnelSettings {
  readonly port: number
  /** True if the tunnel is used even between hosts on the same LAN. */
  readonly isUsedOnLan: boolean
  /**
   * True if the host has its containers' gateway address on an interface, and so answers packets sent to that address.
   */
  readonly hasGateway: boolean
}

/** What a host publishes so that other nodes can find and test a network path to it. */
export interface AdvertisedProbeSettings {
  /**
   * The UDP port on which the host answers path probes. The host listens on its container bridge's addresses. 0 if the
   * agent manages no bridge.
   */
  readonly probePort: number
  /** The MTU of the host's uplink, or 0 if unknown. */
  readonly mtu: number
  /** The host's public addresses under 1:1 NAT. */
  readonly publicAddresses: readonly Address[]
  /** Further addresses of the host, besides the primary addresses in `nextHops`. */
  readonly alternates: readonly Address[]
}

/** The location of a host that is behind NAT, and so cannot be dialled from other sites. */
export interface LocationBehindNat {
  /** The host's address as seen from outside the NAT. For IPv6, this is the first address of the enclosing /64. */
  readonly outside: Address
  /**
   * A random number shared by a group of hosts behind NAT that can reach each other directly. Their external addresses
   * may differ.
   */
  readonly site: number
  /**
   * Set if a peer has failed to dial the host, which confirms that the host is behind NAT. Absent if the NAT is only
   * inferred.
   */
  readonly isSeen?: true
  /**
   * The previous values of `site`. They let a host that was down during a change, and still publishes a previous
   * value, count as part of this site.
   */
  readonly former?: readonly number[]
}

/** A WireGuard public key, with proof that this node has the private key. Both are in base64. */
export interface PublicKeyWithProof {
  readonly publicKey: string
  readonly proof: string
}

export interface AdvertisedWireguardSettings extends PublicKeyWithProof {
  readonly port: number
  /** True if the host requires encryption, and so exchanges no plaintext container traffic with other hosts. */
  readonly isRequired: boolean
  /** True if the host forwards packets between hosts behind NAT. */
  readonly isRelay: boolean
  /** True if the host uses wireguard-go, whose device may disappear when the agent exits. */
  readonly isUserspace: boolean
  /** The nodes that this host accepts as relays for its WireGuard traffic, best first. */
  readonly relays: readonly NodeId[]
}

/** Proves which cluster keys a node has, without revealing the keys. */
export interface ProofsOfKeyPossession {
  /** The serial number of the node's last cluster key rotation, or 0. */
  readonly serial: number
  /**
   * One proof for each cluster key that the node accepts, newest key first. A proof is a message authentication code
   * of the node's id.
   */
  readonly proofs: readonly string[]
}

/** A node's progress in rolling out a setting that needs all nodes to be ready. */
export interface SettingRolloutStatus {
  readonly setting: string
  /** True if the node that publishes this entry is itself ready for `setting` to take effect. */
  readonly isReady: boolean
}

/** Identifies the current version of a container list that a node publishes, and carries the list's recent changes. */
export interface ContainerListHeader {
  readonly name: string
  readonly root: string
  /** The entries that were recently added or changed, one per line. */
  readonly added: string
  /** The keys of the entries that were recently removed, one per line. */
  readonly removed: string
}

export interface NodeRecord {
  readonly kind: 'record'
  readonly origin: NodeId
  readonly cluster: string
  readonly version: RecordVersion
  readonly name: string
  /**
   * When the node's agent started, in ms since 1970 by the node's own clock. If two hosts use the same node identity,
   * this value tells their records apart.
   */
  readonly bootedAtMs: number
  /** The addresses through which other hosts route to this node, at most one per family. */
  readonly nextHops: readonly Address[]
  /** Multiaddrs for dialling, without the peer id. */
  readonly addresses: readonly string[]
  readonly pools: readonly Pool[]
  /** The node's subnet claims, at most one per pool. */
  readonly claims: readonly SubnetClaim[]
  readonly extras: readonly Prefix[]
  /** The parts of the cluster's address pools that this node's host cannot route. */
  readonly exclusions: readonly Prefix[]
  /** For each prefix that several nodes claim, this node's vote on who held it before the conflict. Usually empty. */
  readonly witnessed: readonly OwnershipVote[]
  /** Failure reports about the nodes that this node monitors, at most one per node. Usually empty. */
  readonly observed: readonly FailureReport[]
  /**
   * The addresses that the node's containers still use in its former subnets, with one list per subnet. Usually empty.
   */
  readonly kept: readonly PackedAddressList[]
  /**
   * This node's decisions on who may use each address that a previous owner of its subnet still has a container on.
   * Usually empty. Has at most one entry for each pair of subnet and node.
   */
  readonly awarded: readonly AddressOwnershipDecision[]
  readonly draining: boolean
  readonly software: string
  /** How many times the node's addresses have changed. */
  readonly moves?: number
  /**
   * The host's previous addresses, listed for a while after an address change. They help to tell a move from a clone:
   * if the same node identity still answers at an old address, this host is a clone.
   */
  readonly formerly?: readonly Address[]
  /** The addresses of this host's clones: other hosts that run with the same node identity. Usually absent. */
  readonly copies?: readonly Address[]
  /** The tunnel endpoint through which hosts behind routers reach this host. Absent if there is none. */
  readonly tunnel?: AdvertisedTunnelSettings
  /** The port and addresses with which other nodes probe their paths to this host. */
  readonly paths?: AdvertisedProbeSettings
  /**
   * The host's external address, and which group of hosts it can reach directly. Present only if the host is behind
   * NAT.
   */
  readonly nat?: LocationBehindNat
  /** The host's WireGuard key and settings. Absent if the host does not encrypt. */
  readonly wireguard?: AdvertisedWireguardSettings
  /** Proofs of which cluster keys the node has. Absent if the node has no cluster key. */
  readonly keys?: ProofsOfKeyPossession
  /**
   * The settings that this node has not fully applied yet, because it is waiting for other nodes to be ready for them.
   * Absent if there are none.
   */
  readonly staged?: readonly SettingRolloutStatus[]
  /** The current version of each container list that the node publishes. */
  readonly lists: readonly ContainerListHeader[]
  /** The node's certificate as the operator signed it. */
  readonly certificate?: Uint8Array
}

/** Marks a node as removed from the cluster. The node itself writes `left`; another node writes `evicted`. */
export interface Tombstone {
  readonly kind: 'tombstone'
  readonly origin: NodeId
  readonly cluster: string
  readonly version: RecordVersion
  readonly reason: 'left' | 'evicted'
  readonly author: NodeId
  /** Set by `starling evict`. A key rotation does not wait for such a node, as it does for one that is merely away. */
  readonly byOperator?: true
  /** The departed node's subnets, each with an incremented fencing token that marks older claims as stale. */
  readonly fences: readonly PrefixFencingToken[]
  /**
   * The record that this tombstone replaces, exactly as its node signed it. The tombstone's node id, version and
   * released prefixes are derived from it.
   */
  readonly ended: SignedEntry<NodeRecord>
  readonly certificate?: Uint8Array
}

export type RecordOrTombstone = NodeRecord | Tombstone

/** A signed record or tombstone. `envelope` holds the exact bytes that its author signed. */
export interface SignedEntry<B extends RecordOrTombstone = RecordOrTombstone> {
  readonly body: B
  readonly envelope: Uint8Array
  readonly hash: string
}

/** The fields of a record that describe how to reach its host: addresses, NAT state and tunnel settings. */
export type UnderlayInfo = Pick<
  NodeRecord,
  'origin' | 'nextHops' | 'tunnel' | 'paths' | 'nat' | 'wireguard'
>

export const isRecord = (entry: SignedEntry): entry is SignedEntry<NodeRecord> =>
  entry.body.kind === 'record'

export const recordUnlessTombstone = (entry: SignedEntry | undefined): NodeRecord | undefined =>
  entry?.body.kind === 'record' ? entry.body : undefined

/** True if both records have the same addresses, NAT state and tunnel settings. */
export const hasSameUnderlay = (a: NodeRecord, b: NodeRecord): boolean =>
  a === b || underlayFingerprint(a) === underlayFingerprint(b)

/** True if the node was added or removed, or its addresses or tunnel settings have changed. */
export function hasUnderlayChanged({
  before,
  after,
}: Record<'before' | 'after', SignedEntry | undefined>): boolean {
  const was = recordUnlessTombstone(before)
  const is = recordUnlessTombstone(after)
  return !was || !is || !hasSameUnderlay(was, is)
}

export const findContainerListHeader = (
  record: NodeRecord | undefined,
  name: string,
): ContainerListHeader | undefined => record?.lists.find((head) => head.name === name)

export const publishesContainerList = (record: NodeRecord | undefined, name: string): boolean =>
  findContainerListHeader(record, name) !== undefined

export const withoutRecentChanges = (header: ContainerListHeader): ContainerListHeader => ({
  ...header,
  added: '',
  removed: '',
})

/** True if only the node's container lists have changed, which happens often. */
export function haveOnlyContainerListsChanged({
  before,
  after,
}: Record<'before' | 'after', SignedEntry | undefined>): boolean {
  const was = recordUnlessTombstone(before)
  const is = recordUnlessTombstone(after)
  if (!was || !is) return false
  return !isDeepEqual(was.lists, is.lists) && isSameApartFromLists(was, is)
}

/** Compares two records of one node, and ignores their lists and sequence numbers. */
export function isSameApartFromLists(was: NodeRecord, is: NodeRecord): boolean {
  const rest = (record: NodeRecord) => ({
    ...record,
    lists: [],
    version: record.version.incarnation,
  })
  return isDeepEqual(rest(was), rest(is))
}

/** True if two hosts are behind the same NAT, or if neither is behind NAT. */
export const isSameNatSite = (
  { nat: a }: Pick<NodeRecord, 'nat'>,
  { nat: b }: Pick<NodeRecord, 'nat'>,
): boolean => a?.site === b?.site || a?.outside.text === b?.outside.text

function underlayFingerprint({ nextHops, tunnel, paths, nat, wireguard }: NodeRecord): string {
  const lists = [nextHops, paths?.publicAddresses, paths?.alternates].map((all) =>
    all?.map(({ text }) => text),
  )
  const offers = [
    nat?.outside.text,
    nat?.site,
    nat?.isSeen,
    nat?.former,
    wireguard && Object.values(wireguard),
  ]
  return [
    ...lists,
    ...offers,
    tunnel?.port,
    tunnel?.isUsedOnLan,
    paths?.probePort,
    paths?.mtu,
  ].join(' ')
}

export const multiaddrOf = ({ family, text }: Address, port: number): string =>
  `/ip${family}/${text}/tcp/${port}`

/** The TCP port of the node's agent. 0 if it has no address. */
export const agentPortOf = ({ addresses }: NodeRecord): number =>
  Number(addresses[0]?.split('/').at(-1) ?? 0)

/**
 * Returns every address at which the node's agent may answer, with its main addresses first and its alternates last.
 * An alternate address may not be unique to that host.
 */
export function agentMultiaddrsOf({ addresses, paths }: NodeRecord): readonly string[] {
  if (!paths?.probePort) return addresses
  return [...addresses, ...paths.alternates.map((one) => multiaddrOf(one, paths.probePort))]
}

/** Signs a body with this node's key. Pure: the same body and key give the same envelope (Ed25519, RFC 8032). */
export type EntrySigner = <B extends RecordOrTombstone>(body: B) => SignedEntry<B>

/**
 * Size limits that keep a record far below gossipsub's maximum message size. The decoder rejects records that exceed
 * them.
 */
export const recordLimits = {
  envelopeBytes: 40_960,
  /**
   * The size limit of a signed record. A tombstone embeds the node's last record and must fit in `envelopeBytes`, so
   * this limit is lower.
   */
  recordBytes: 36_864,
  nameLength: 64,
  nextHops: 2,
  alternates: 3,
  relays: 4,
  formerSites: 4,
  addresses: 16,
  pools: 2,
  claims: 2,
  extras: 64,
  exclusions: 128,
  witnessed: 64,
  observed: 128,
  /** The most former subnets for which a node may publish the addresses that its containers still use. */
  kept: 4,
  keptBytes: 4_096,
  copies: 8,
  awarded: 16,
  awardedBytes: 4_096,
  keyProofs: 8,
  staged: 16,
} as const

/**
 * Limits on version numbers. They leave ample room below the largest encodable number, so that incrementing a version
 * cannot overflow.
 */
export const versionNumberLimits = {
  /** The maximum for each part of a record's version, `incarnation` and `seqno`. */
  version: 2 ** 52,
  fence: 2 ** 32 - 1,
} as const

/**
 * Increments a prefix's fencing token, which counts how often the prefix has been freed. The token saturates at its
 * maximum value.
 */
export const incrementFencingToken = (fence: number): number =>
  Math.min(fence + 1, versionNumberLimits.fence)

export function compareRecordVersions(a: RecordVersion, b: RecordVersion): number {
  return a.incarnation - b.incarnation || a.seqno - b.seqno
}

/**
 * Builds the tombstone that replaces a departed node's record. The tombstone releases the node's confirmed subnets by
 * incrementing their fencing tokens.
 */
export function createTombstoneFor(
  ended: SignedEntry<NodeRecord>,
  by: {
    readonly reason: Tombstone['reason']
    readonly author: NodeId
    readonly byOperator?: true
    readonly certificate?: Uint8Array
  },
): Tombstone {
  const { origin, cluster, version, claims } = ended.body
  return {
    kind: 'tombstone',
    origin,
    cluster,
    // Give the tombstone the same version as the record that it replaces. No increment is needed, because the
    // tombstone wins a tie.
    version,
    fences: claims
      .filter(({ state }) => state === 'confirmed')
      .map(({ prefix, fence }) => ({ prefix, fence: incrementFencingToken(fence) })),
    ended,
    ...by,
  }
}
