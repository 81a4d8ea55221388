/** A node's record or tombstone: the unit that is signed, gossiped and stored. */

import type { Address } from '../ip/address.ts'
import type { AddressList } from '../ip/address-list.ts'
import type { Pool } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import { isEqual } from '../step/equal.ts'

/** A libp2p peer id in base58 (`12D3Koo...`). It contains the node's public key. */
export type NodeId = string & { readonly brand: 'NodeId' }

/**
 * Compared by incarnation, then seqno. Only the origin raises them: the incarnation at each start or refutation, the
 * seqno at each change.
 */
export interface Version {
  readonly incarnation: number
  readonly seqno: number
}

export interface Claim {
  readonly prefix: Prefix
  readonly fence: number
  readonly state: 'tentative' | 'confirmed'
  /** An address of it has been leased. */
  readonly used: boolean
  /** The origin's wall clock in ms since 1970, or 0 while tentative. */
  readonly confirmedAtMs: number
}

/** A node's report about a prefix that several nodes claim. */
export interface Witnessed {
  readonly prefix: Prefix
  /** The node to which the author had long routed the prefix when a rival claimed it. */
  readonly holder: NodeId
}

/** Why a node does not answer: only its agent is down, its host is silent too, or another node has its address. */
export type Failing = 'agent-down' | 'host-down' | 'displaced'

/** What a node found when it dialled one that it watches. */
export interface Observed {
  readonly node: NodeId
  /** The observed node's incarnation at that time. A higher one refutes the report. */
  readonly incarnation: number
  /** The observer's incarnation. After a higher one its report does not count until it has checked again. */
  readonly observer: number
  readonly state: Failing
}

/**
 * States who has certain addresses in a subnet of the author: addresses that a node keeps, or that neighbours on the
 * link ask for.
 */
export interface Award extends AddressList {
  /** The author itself if one of its containers has them. */
  readonly node: NodeId
}

export interface Fence {
  readonly prefix: Prefix
  readonly fence: number
}

/** The end of a tunnel, at the next hops that routers know. Another kind of tunnel would get its own field. */
export interface TunnelOffer {
  readonly port: number
  /** Hosts on the same LAN use the tunnel too. */
  readonly isAlways: boolean
  /** The host has the first address of its subnet, and answers there. */
  readonly hasGateway: boolean
}

/** Lets other nodes find and test a path to the host. */
export interface PathOffer {
  /** The UDP port at which its gateways answer probes. 0 if it has no gateway. */
  readonly probePort: number
  /** The MTU of its uplink, or 0. */
  readonly mtu: number
  /** The addresses that 1:1 NAT gives its next hops. */
  readonly publicAddresses: readonly Address[]
  /** Its addresses other than the next hops. */
  readonly alternates: readonly Address[]
}

/** The place of a hidden host: one that is behind NAT, where other sites cannot dial it. */
export interface NatPlace {
  /** The address at which other sites see it. For IPv6, the first address of that /64. */
  readonly outside: Address
  /** A random number. Hosts that reach each other agree on it, even if their outside addresses differ. */
  readonly site: number
  /** A peer has failed to dial it. Absent if it only presumes that it is hidden, and in records of older agents. */
  readonly isSeen?: true
  /** Earlier numbers of its site that no living node has. A dead host's record cannot follow to the new one. */
  readonly former?: readonly number[]
}

/** Both in base64. The proof shows that this very node has the private key. */
export interface ProvenKey {
  readonly publicKey: string
  readonly proof: string
}

export interface WireguardOffer extends ProvenKey {
  readonly port: number
  /** The host exchanges no plaintext. */
  readonly isRequired: boolean
  /** It forwards packets between hidden hosts. */
  readonly isRelay: boolean
  /** Its device belongs to wireguard-go, and may end with the agent. */
  readonly isUserspace: boolean
  /** The relays that a hidden host accepts, best first. */
  readonly relays: readonly NodeId[]
}

/** Shows which cluster keys a node has. */
export interface KeyProofs {
  /** The serial of the node's last rotation, or 0. */
  readonly serial: number
  /** One MAC of the node's id for each key that the node accepts, newest first. */
  readonly proofs: readonly string[]
}

/** A setting whose full effect waits for other nodes. */
export interface StagedSetting {
  readonly setting: string
  /** The node itself could follow. */
  readonly isReady: boolean
}

/** Names the present version of one of a node's lists. */
export interface ListHead {
  readonly name: string
  readonly root: string
  /** The lines that were set lately, and the keys of those that were deleted, each joined by line feeds. */
  readonly added: string
  readonly removed: string
}

export interface NodeRecord {
  readonly kind: 'record'
  readonly origin: NodeId
  readonly cluster: string
  readonly version: Version
  readonly name: string
  /** The origin's wall clock in ms since 1970 when its agent started. Distinguishes hosts that share an identity. */
  readonly bootedAtMs: number
  /** At most one per family. */
  readonly nextHops: readonly Address[]
  /** Multiaddrs for dialling, without the peer id. */
  readonly addresses: readonly string[]
  readonly pools: readonly Pool[]
  /** At most one per pool. */
  readonly claims: readonly Claim[]
  readonly extras: readonly Prefix[]
  /** Parts of the pools that the host cannot route. */
  readonly exclusions: readonly Prefix[]
  /** At most one per prefix. Empty unless claims are contested. */
  readonly witnessed: readonly Witnessed[]
  /** At most one per node. Empty unless watched nodes are missing. */
  readonly observed: readonly Observed[]
  /** Addresses of lost subnets that the node's containers still use. At most one list per prefix, usually none. */
  readonly kept: readonly AddressList[]
  /** At most one list per prefix and node, usually none. */
  readonly awarded: readonly Award[]
  readonly draining: boolean
  readonly software: string
  /** How often the node has settled at new addresses. Absent in records of agents that do not count that. */
  readonly moves?: number
  /** The host's previous addresses, until it has settled at the new ones. They tell an original from its copy. */
  readonly formerly?: readonly Address[]
  /** Addresses of other hosts that use this node's identity. Usually absent. */
  readonly copies?: readonly Address[]
  /** How hosts behind routers reach this one. Absent if they cannot. */
  readonly tunnel?: TunnelOffer
  /** Absent in records of agents that do not test paths. */
  readonly paths?: PathOffer
  /** Absent unless the host is hidden. */
  readonly nat?: NatPlace
  /** Absent if the host does not encrypt. */
  readonly wireguard?: WireguardOffer
  /** Absent without a cluster key, and in records of agents that cannot rotate it. */
  readonly keys?: KeyProofs
  /** Absent unless a setting is waiting. */
  readonly staged?: readonly StagedSetting[]
  /** Absent in records of agents that know no pages. */
  readonly lists?: readonly ListHead[]
  /** The lists as texts, for agents that know no pages. Absent if there are none. */
  readonly extensions?: readonly ExtensionValue[]
  /** The node's certificate as the operator signed it. */
  readonly certificate?: Uint8Array
}

/** Ends a node. The node itself writes `left`, another node writes `evicted`. */
export interface Tombstone {
  readonly kind: 'tombstone'
  readonly origin: NodeId
  readonly cluster: string
  readonly version: Version
  readonly reason: 'left' | 'evicted'
  readonly author: NodeId
  /** The new fence of each subnet that the origin held. */
  readonly fences: readonly Fence[]
  /** The ended record as its origin signed it. Origin, version and fences follow from it. */
  readonly ended: Entry<NodeRecord>
  readonly certificate?: Uint8Array
}

export type Body = NodeRecord | Tombstone

/** A body in transit. `envelope` holds the exact bytes that its author signed. */
export interface Entry<B extends Body = Body> {
  readonly body: B
  readonly envelope: Uint8Array
  readonly hash: string
}

/** The fields of a record that describe its host's place in the underlay. */
export type Underlay = Pick<
  NodeRecord,
  'origin' | 'nextHops' | 'tunnel' | 'paths' | 'nat' | 'wireguard'
>

export const isRecord = (entry: Entry): entry is Entry<NodeRecord> => entry.body.kind === 'record'

export const recordIn = (entry: Entry | undefined): NodeRecord | undefined =>
  entry?.body.kind === 'record' ? entry.body : undefined

/** True if two records of a node lead to the same paths. */
export const isSamePlace = (a: NodeRecord, b: NodeRecord): boolean =>
  a === b || placeText(a) === placeText(b)

/** True if the node has come, gone or changed its place. */
export function hasMoved({
  before,
  after,
}: Record<'before' | 'after', Entry | undefined>): boolean {
  const was = recordIn(before)
  const is = recordIn(after)
  return !was || !is || !isSamePlace(was, is)
}

/** A field of the record that holds a list as a text. */
export interface Extension {
  readonly name: string
  readonly bytesMax: number
}

export type ExtensionValue = readonly [name: string, text: string]

/** Earlier versions pass any value on, so one that is too long counts as absent. */
export function extensionOf(
  record: NodeRecord | undefined,
  { name, bytesMax }: Extension,
): string | undefined {
  const text = record?.extensions?.find(([each]) => each === name)?.[1]
  return text !== undefined && text.length <= bytesMax ? text : undefined
}

/** True if only lists have changed. They follow containers, so that happens often. */
export function isListChange({
  before,
  after,
}: Record<'before' | 'after', Entry | undefined>): boolean {
  const was = recordIn(before)
  const is = recordIn(after)
  if (!was || !is) return false
  if (isEqual(was.lists, is.lists) && isEqual(was.extensions, is.extensions)) return false
  const rest = (record: NodeRecord) => ({
    ...record,
    lists: [],
    extensions: [],
    version: record.version.incarnation,
  })
  return isEqual(rest(was), rest(is))
}

/** True for the versions that can neither report their health nor rotate the key. */
export const isEarlyVersion = (software: string): boolean => /^0\.[12]\./.test(software)

/** All hosts without NAT count as one site. */
export const isSameSite = (
  { nat: a }: Pick<NodeRecord, 'nat'>,
  { nat: b }: Pick<NodeRecord, 'nat'>,
): boolean => a?.site === b?.site || a?.outside.text === b?.outside.text

function placeText({ nextHops, tunnel, paths, nat, wireguard }: NodeRecord): string {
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
  return [...lists, ...offers, tunnel?.port, tunnel?.isAlways, paths?.probePort, paths?.mtu].join(
    ' ',
  )
}

export const multiaddrOf = ({ family, text }: Address, port: number): string =>
  `/ip${family}/${text}/tcp/${port}`

/** The TCP port of the node's agent. 0 if it has no address. */
export const portOf = ({ addresses }: NodeRecord): number =>
  Number(addresses[0]?.split('/').at(-1) ?? 0)

/** Every address at which the node's agent may answer. Only the first is known to be its alone. */
export function dialAddresses({ addresses, paths }: NodeRecord): readonly string[] {
  if (!paths?.probePort) return addresses
  return [...addresses, ...paths.alternates.map((one) => multiaddrOf(one, paths.probePort))]
}

/** Signs a body with this node's key. Pure: the same body and key give the same envelope (Ed25519, RFC 8032). */
export type Seal = <B extends Body>(body: B) => Entry<B>

/** Limits that keep a record far below gossipsub's message limit. The decoder rejects larger ones. */
export const recordLimits = {
  envelopeBytes: 40_960,
  /** Limit on a record's envelope. It is lower because a tombstone must have room for the record that it ends. */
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
  /** Limits on the number of lists and on their total size. */
  kept: 4,
  keptBytes: 4_096,
  copies: 8,
  awarded: 16,
  awardedBytes: 4_096,
  extensions: 16,
  keyProofs: 8,
  staged: 16,
} as const

/** Far below what the encoding can carry, so that an honest node can always answer with a higher number. */
export const versionLimits = {
  /** Limit on either part of a version. */
  version: 2 ** 52,
  fence: 2 ** 32 - 1,
} as const

/** Returns the next fence, up to the maximum. At the maximum all claims are equal and none is fenced. */
export const fenceAbove = (fence: number): number => Math.min(fence + 1, versionLimits.fence)

export function compareVersions(a: Version, b: Version): number {
  return a.incarnation - b.incarnation || a.seqno - b.seqno
}

/** Builds the tombstone of this exact record. Each subnet that it held gets the next fence. */
export function tombstoneOf(
  ended: Entry<NodeRecord>,
  by: {
    readonly reason: Tombstone['reason']
    readonly author: NodeId
    readonly certificate?: Uint8Array
  },
): Tombstone {
  const { origin, cluster, version, claims } = ended.body
  return {
    kind: 'tombstone',
    origin,
    cluster,
    // A tombstone replaces a record of the same version.
    version,
    fences: claims
      .filter(({ state }) => state === 'confirmed')
      .map(({ prefix, fence }) => ({ prefix, fence: fenceAbove(fence) })),
    ended,
    ...by,
  }
}
