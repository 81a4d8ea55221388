/**
 * Encodes node records and tombstones ("bodies"), and the signed envelopes around them, as msgpack. Fields from a newer
 * version stay in the envelope's bytes, so they are still forwarded to other nodes.
 */

import { credentialLimits } from '../core/admission/credential.ts'
import { addressBitLength } from '../core/ip/address.ts'
import { isAddressListWellFormed, type PackedAddressList } from '../core/ip/address-list.ts'
import type { Pool } from '../core/ip/pool.ts'
import { containerListLimits } from '../core/lists/pages.ts'
import {
  type AddressOwnershipDecision,
  type ContainerListHeader,
  createTombstoneFor,
  type FailureReport,
  type NodeFailureState,
  type NodeId,
  type NodeRecord,
  type OwnershipVote,
  type ProofsOfKeyPossession,
  type RecordOrTombstone,
  type RecordVersion,
  recordLimits,
  type SettingRolloutStatus,
  type SignedEntry,
  type SubnetClaim,
  type Tombstone,
  versionNumberLimits,
} from '../core/records/record.ts'
import type { AddressParseCache } from './address-parse-cache.ts'
import { pack, unpack } from './packing.ts'
import { decodeReachabilityFields, packReachabilityFields } from './reachability-fields.ts'
import {
  expectBoolean,
  expectBytes,
  expectIntegerAtMost,
  expectList,
  expectMap,
  expectMultiaddr,
  expectNonNegativeInteger,
  expectPrintable,
  expectString,
  expectTuple,
  throwMalformed,
} from './shape.ts'

/** The protocol version that this code writes. Bodies of newer versions are still read, ignoring unknown fields. */
const protocolVersion = 1

export interface SignedEnvelope {
  readonly payload: Uint8Array
  /** A raw Ed25519 key of 32 bytes. */
  readonly publicKey: Uint8Array
  /** The 64-byte Ed25519 signature of `payload`. */
  readonly signature: Uint8Array
}

export function encodeEnvelope(envelope: SignedEnvelope): Uint8Array {
  return pack([envelope.payload, envelope.publicKey, envelope.signature])
}

/**
 * Decodes a signed payload with its public key and signature. Throws on malformed input, but does not verify the
 * signature.
 */
export function decodeEnvelope(packed: Uint8Array): SignedEnvelope {
  const fields = unpack(packed)
  if (!Array.isArray(fields)) return throwMalformed('the envelope is not a list')
  const publicKey = expectBytes(fields[1], 32, 'the public key')
  const signature = expectBytes(fields[2], 64, 'the signature')
  if (publicKey.length !== 32 || signature.length !== 64)
    return throwMalformed('key or signature is too short')
  return {
    payload: expectBytes(fields[0], recordLimits.envelopeBytes, 'the payload'),
    publicKey,
    signature,
  }
}

export function encodeEntryBody(body: RecordOrTombstone): Uint8Array {
  return pack(body.kind === 'record' ? packRecord(body) : packTombstone(body))
}

export interface EntryDecodingContext {
  readonly parseCache: AddressParseCache
  /**
   * Decodes the signed node record inside a tombstone. This is the record that the tombstone revokes. Throws on
   * malformed input.
   */
  decodeRevokedRecord(envelope: Uint8Array): SignedEntry<NodeRecord>
}

/**
 * Decodes a record or tombstone that `author` signed. Returns undefined for an unknown kind, and throws on malformed
 * input.
 */
export function decodeEntryBody(
  payload: Uint8Array,
  author: NodeId,
  context: EntryDecodingContext,
): RecordOrTombstone | undefined {
  const fields = expectMap(unpack(payload), 'the body')
  expectNonNegativeInteger(fields.protocol, 'protocol')
  switch (fields.kind) {
    case 'record':
      return decodeRecord(fields, author, context.parseCache)
    case 'tombstone':
      return decodeTombstone(fields, author, context)
    default:
      return undefined
  }
}

const packRecord = (record: NodeRecord) => ({
  protocol: protocolVersion,
  kind: 'record',
  cluster: record.cluster,
  version: [record.version.incarnation, record.version.seqno],
  name: record.name,
  bootedAtMs: record.bootedAtMs,
  nextHops: record.nextHops.map((hop) => hop.text),
  addresses: record.addresses,
  pools: record.pools.map((pool) => [pool.prefix.text, pool.subnetLength]),
  claims: record.claims.map((claim) => [
    claim.prefix.text,
    claim.fence,
    claim.state === 'confirmed',
    claim.used,
    claim.confirmedAtMs,
  ]),
  extras: record.extras.map((extra) => extra.text),
  exclusions: record.exclusions.map((exclusion) => exclusion.text),
  ...(record.witnessed.length > 0 ? { witnessed: record.witnessed.map(packVote) } : {}),
  ...(record.observed.length > 0 ? { observed: record.observed.map(packFailureReport) } : {}),
  ...(record.kept.length > 0 ? { kept: record.kept.map(packAddressList) } : {}),
  ...(record.awarded.length > 0 ? { awarded: record.awarded.map(packOwnershipDecision) } : {}),
  draining: record.draining,
  software: record.software,
  ...(record.moves === undefined ? {} : { moves: record.moves }),
  ...(record.formerly ? { formerly: record.formerly.map((hop) => hop.text) } : {}),
  ...(record.copies ? { copies: record.copies.map((copy) => copy.text) } : {}),
  ...packReachabilityFields(record),
  ...(record.keys && { keys: [record.keys.serial, record.keys.proofs] }),
  ...(record.staged && { staged: record.staged.map(({ setting, isReady }) => [setting, isReady]) }),
  lists: record.lists.map(packListHeader),
  ...(record.certificate ? { certificate: record.certificate } : {}),
})

const packListHeader = ({ name, root, added, removed }: ContainerListHeader) => [
  name,
  root,
  added,
  removed,
]

const packVote = ({ prefix, holder }: OwnershipVote) => [prefix.text, holder]

const packFailureReport = ({ node, incarnation, observer, state }: FailureReport) => [
  node,
  incarnation,
  observer,
  failureStates.indexOf(state),
]

const packAddressList = ({ prefix, packed }: PackedAddressList) => [prefix.text, packed]

const packOwnershipDecision = (award: AddressOwnershipDecision) => [
  award.node,
  ...packAddressList(award),
]

/** The failure states. Each is encoded on the wire as its index in this list. */
const failureStates: readonly NodeFailureState[] = ['agent-down', 'host-down', 'displaced']

const packTombstone = (tombstone: Tombstone) => ({
  protocol: protocolVersion,
  kind: 'tombstone',
  reason: tombstone.reason,
  ended: tombstone.ended.envelope,
  ...(tombstone.byOperator && { byOperator: true }),
  ...(tombstone.certificate ? { certificate: tombstone.certificate } : {}),
})

function decodeRecord(
  fields: Record<string, unknown>,
  author: NodeId,
  parseCache: AddressParseCache,
): NodeRecord {
  const hops = expectList(fields.nextHops, recordLimits.nextHops, 'nextHops', (hop) =>
    parseCache.address(hop, 'a next hop'),
  )
  if (hops.length === 2 && hops[0]?.family === hops[1]?.family)
    return throwMalformed('two next hops of one family')
  return {
    kind: 'record',
    origin: author,
    cluster: expectPrintable(fields.cluster, recordLimits.nameLength, 'cluster'),
    version: decodeVersion(fields.version),
    name: expectPrintable(fields.name, recordLimits.nameLength, 'name'),
    bootedAtMs: expectNonNegativeInteger(fields.bootedAtMs, 'bootedAtMs'),
    nextHops: hops,
    addresses: expectList(fields.addresses, recordLimits.addresses, 'addresses', (value) =>
      expectMultiaddr(value, 'an address'),
    ),
    pools: expectList(fields.pools, recordLimits.pools, 'pools', (value) =>
      decodePool(value, parseCache),
    ),
    claims: expectList(fields.claims, recordLimits.claims, 'claims', (value) =>
      decodeClaim(value, parseCache),
    ),
    extras: expectList(fields.extras, recordLimits.extras, 'extras', (value) =>
      parseCache.prefix(value, 'an extra'),
    ),
    exclusions: expectList(fields.exclusions, recordLimits.exclusions, 'exclusions', (value) =>
      parseCache.prefix(value, 'an exclusion'),
    ),
    witnessed: decodeVotes(fields.witnessed, parseCache),
    observed: decodeFailureReports(fields.observed),
    kept: decodeKeptAddresses(fields.kept, parseCache),
    awarded: decodeOwnershipDecisions(fields.awarded, parseCache),
    draining: expectBoolean(fields.draining, 'draining'),
    software: expectPrintable(fields.software, recordLimits.nameLength, 'software'),
    ...decodeLocationFields(fields, parseCache),
    ...decodeReachabilityFields(fields, parseCache),
    ...(fields.keys !== undefined && { keys: decodeKeyProofs(fields.keys) }),
    ...(fields.staged !== undefined && {
      staged: expectList(fields.staged, recordLimits.staged, 'staged', decodeStagedSetting),
    }),
    lists: decodeListHeaders(fields.lists ?? []),
    ...extractCertificate(fields),
  }
}

function decodeKeyProofs(value: unknown): ProofsOfKeyPossession {
  const [serial, proofs] = expectTuple(value, 16, 'keys')
  return {
    serial: expectNonNegativeInteger(serial, 'a serial'),
    proofs: expectList(proofs, recordLimits.keyProofs, 'proofs', (proof) =>
      expectString(proof, 64, 'a proof'),
    ),
  }
}

function decodeStagedSetting(value: unknown): SettingRolloutStatus {
  const [setting, isReady] = expectTuple(value, 16, 'a staged setting')
  return {
    setting: expectString(setting, 64, 'a setting'),
    isReady: expectBoolean(isReady, 'isReady'),
  }
}

function decodeListHeaders(value: unknown): ContainerListHeader[] {
  const heads = expectList(value, containerListLimits.lists, 'lists', (each) => {
    const [name, root, added, removed] = expectTuple(each, 16, 'a list')
    return {
      name: expectString(name, recordLimits.nameLength, 'the name of a list'),
      root: expectString(root, 64, 'a root'),
      added: expectString(added, containerListLimits.changeBytes, 'added lines'),
      removed: expectString(removed, containerListLimits.changeBytes, 'removed keys'),
    }
  })
  const names = new Set(heads.map(({ name }) => name))
  return names.size === heads.length ? heads : throwMalformed('two lists of one name')
}

function decodeLocationFields(
  { moves, formerly, copies }: Record<string, unknown>,
  parseCache: AddressParseCache,
): Pick<NodeRecord, 'moves' | 'formerly' | 'copies'> {
  const read = (value: unknown, countMax: number, what: string) =>
    expectList(value, countMax, what, (place) => parseCache.address(place, `an address of ${what}`))
  return {
    ...(moves !== undefined && { moves: expectNonNegativeInteger(moves, 'moves') }),
    ...(formerly !== undefined && { formerly: read(formerly, recordLimits.nextHops, 'formerly') }),
    ...(copies !== undefined && { copies: read(copies, recordLimits.copies, 'copies') }),
  }
}

function decodeTombstone(
  fields: Record<string, unknown>,
  author: NodeId,
  context: EntryDecodingContext,
): Tombstone {
  const reason = fields.reason
  if (reason !== 'left' && reason !== 'evicted')
    return throwMalformed('a tombstone without a known reason')
  const ended = context.decodeRevokedRecord(
    expectBytes(fields.ended, recordLimits.recordBytes, 'the ended record'),
  )
  if (reason === 'left' && ended.body.origin !== author)
    return throwMalformed('a leave that another node wrote')
  return createTombstoneFor(ended, {
    reason,
    author,
    ...(fields.byOperator === true && { byOperator: true }),
    ...extractCertificate(fields),
  })
}

/**
 * Extracts the optional `certificate` field as raw bytes. Its signature is checked elsewhere, against the operator's
 * public key.
 */
const extractCertificate = ({
  certificate,
}: Record<string, unknown>): { certificate?: Uint8Array } =>
  certificate === undefined
    ? {}
    : { certificate: expectBytes(certificate, credentialLimits.bytes, 'the certificate') }

function decodeVersion(value: unknown): RecordVersion {
  const [incarnation, seqno] = expectList(value, 2, 'version', (part) =>
    expectIntegerAtMost(part, versionNumberLimits.version, 'a version number'),
  )
  return incarnation === undefined || seqno === undefined
    ? throwMalformed('version')
    : { incarnation, seqno }
}

function decodePool(value: unknown, parseCache: AddressParseCache): Pool {
  const [packedPrefix, length] = expectTuple(value, 2, 'a pool')
  const prefix = parseCache.prefix(packedPrefix, 'a pool')
  const subnetLength = expectNonNegativeInteger(length, 'a subnet length')
  return subnetLength >= prefix.length && subnetLength <= addressBitLength(prefix.family)
    ? { prefix, subnetLength }
    : throwMalformed('a pool that cannot be divided so')
}

function decodeClaim(value: unknown, parseCache: AddressParseCache): SubnetClaim {
  // Later versions may append fields, so only the known ones are read.
  const [packedPrefix, fence, confirmed, used, confirmedAtMs] = expectTuple(value, 16, 'a claim')
  return {
    prefix: parseCache.prefix(packedPrefix, 'a claim'),
    fence: expectIntegerAtMost(fence, versionNumberLimits.fence, 'a fence'),
    state: expectBoolean(confirmed, 'confirmed') ? 'confirmed' : 'tentative',
    used: expectBoolean(used, 'used'),
    confirmedAtMs: expectNonNegativeInteger(confirmedAtMs, 'confirmedAtMs'),
  }
}

/**
 * Decodes the votes in a record's `witnessed` field. Each vote names a contested prefix, and the node that the
 * record's author first saw holding the prefix. A record without votes omits the field.
 */
function decodeVotes(value: unknown, parseCache: AddressParseCache): OwnershipVote[] {
  const all = expectList(value ?? [], recordLimits.witnessed, 'witnessed', (each) =>
    decodeVote(each, parseCache),
  )
  const prefixes = new Set(all.map(({ prefix }) => prefix.text))
  return prefixes.size === all.length ? all : throwMalformed('two holders of one prefix')
}

function decodeVote(value: unknown, parseCache: AddressParseCache): OwnershipVote {
  const [packedPrefix, holder] = expectTuple(value, 2, 'a witnessed prefix')
  return {
    prefix: parseCache.prefix(packedPrefix, 'a witnessed prefix'),
    holder: expectString(holder, 64, 'a holder') as NodeId,
  }
}

/** Decodes a node's reports of other nodes' failures. An absent field means an empty list. */
function decodeFailureReports(value: unknown): FailureReport[] {
  const all = expectList(value ?? [], recordLimits.observed, 'observed', decodeFailureReport)
  const nodes = new Set(all.map(({ node }) => node))
  return nodes.size === all.length ? all : throwMalformed('two words about one node')
}

function decodeFailureReport(value: unknown): FailureReport {
  const [node, incarnation, observer, state] = expectTuple(value, 16, 'an observation')
  const failureState = failureStates[expectNonNegativeInteger(state, 'a state')]
  return {
    node: expectString(node, 64, 'an observed node') as NodeId,
    incarnation: expectIntegerAtMost(incarnation, versionNumberLimits.version, 'an incarnation'),
    observer: expectIntegerAtMost(observer, versionNumberLimits.version, 'an incarnation'),
    state: failureState ?? throwMalformed('an unknown state'),
  }
}

/** Decodes the addresses that a node's containers still use in its former subnets. The field is optional. */
function decodeKeptAddresses(value: unknown, parseCache: AddressParseCache): PackedAddressList[] {
  const all = expectList(value ?? [], recordLimits.kept, 'kept', (each) => {
    const [packedPrefix, packed] = expectTuple(each, 16, 'a list of addresses')
    return decodeAddressList(packedPrefix, packed, parseCache)
  })
  const prefixes = new Set(all.map(({ prefix }) => prefix.text))
  if (prefixes.size < all.length) return throwMalformed('two lists of one prefix')
  return expectTotalSizeAtMost(all, recordLimits.keptBytes)
}

/** Decodes the record's `awarded` field, which says who owns each address in a subnet that has changed owner. */
function decodeOwnershipDecisions(
  value: unknown,
  parseCache: AddressParseCache,
): AddressOwnershipDecision[] {
  const all = expectList(value ?? [], recordLimits.awarded, 'awarded', (each) => {
    const [node, packedPrefix, packed] = expectTuple(each, 16, 'an award')
    return {
      node: expectString(node, 64, 'a node') as NodeId,
      ...decodeAddressList(packedPrefix, packed, parseCache),
    }
  })
  return expectTotalSizeAtMost(all, recordLimits.awardedBytes)
}

function expectTotalSizeAtMost<T extends PackedAddressList>(lists: T[], bytesMax: number): T[] {
  const size = lists.reduce((sum, { packed }) => sum + packed.length, 0)
  return size <= bytesMax
    ? lists
    : throwMalformed(`lists of addresses are longer than ${bytesMax} bytes`)
}

function decodeAddressList(
  prefix: unknown,
  packed: unknown,
  parseCache: AddressParseCache,
): PackedAddressList {
  const found = {
    prefix: parseCache.prefix(prefix, 'the prefix of a list'),
    packed: expectBytes(packed, recordLimits.keptBytes, 'a list of addresses'),
  }
  return isAddressListWellFormed(found)
    ? found
    : throwMalformed('a list of addresses that is not well-formed')
}
