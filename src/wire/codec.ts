/** Converts between bytes and typed values. Decoding never throws and keeps no reference to its input. */

import { credentialLimits } from '../core/admission/credential.ts'
import type { Address } from '../core/ip/address.ts'
import { type PathTestMessage, pathTestMessageKinds } from '../core/paths/probe.ts'
import { isRecord, type NodeId, recordLimits, type SignedEntry } from '../core/records/record.ts'
import { unreachable } from '../core/step/invariant.ts'
import { healthReportLimits } from '../core/vocabulary/health.ts'
import {
  type SignedEntryWithTtl,
  type SyncMessage,
  syncLimits,
  type VersionStamp,
} from '../core/vocabulary/sync-message.ts'
import { decodeEntryBody, decodeEnvelope, encodeEnvelope } from './body.ts'
import { decodeListSyncMessage, packListSyncMessage } from './lists.ts'
import { pack, unpack } from './packing.ts'
import {
  expectBoolean,
  expectBytes,
  expectCanonicalAddress,
  expectCanonicalPrefix,
  expectList,
  expectNonNegativeInteger,
  expectString,
  expectTuple,
  throwMalformed,
} from './shape.ts'
import { hashEnvelope } from './signature.ts'
import { type SignerIdentity, verifySignature } from './signer-identity.ts'
import { type RateLimitOnSignatureChecks, VerifiedEntryCache } from './verified-entry-cache.ts'

export type DecodeResult<T> =
  | { readonly ok: true; readonly value: T }
  | {
      readonly ok: false
      /**
       * Why the data was rejected:
       * - `malformed`: it is not in a valid format.
       * - `unsupported`: a newer version wrote it, which is not the sender's fault.
       * - `forged`: it was not signed by its stated author.
       * - `overdrawn`: its signature was not checked, because the sender exceeded its rate limit.
       */
      readonly code: 'malformed' | 'unsupported' | 'forged' | 'overdrawn'
      readonly reason: string
    }

/**
 * Decodes and verifies a signed record or tombstone from gossip. Each signature that is not in the `verified` cache
 * counts against the sender's rate limit, `limit`.
 */
export function decodeAndVerifyEntry(
  packed: Uint8Array,
  verified = new VerifiedEntryCache(),
  limit?: RateLimitOnSignatureChecks,
): DecodeResult<SignedEntry> {
  if (packed.length > recordLimits.envelopeBytes) return malformedResult('the envelope is too long')
  try {
    const read = decodeWithoutVerifying(packed, verified)
    if (!read) return { ok: false, code: 'unsupported', reason: 'a kind of a newer version' }
    const { entry, unchecked } = read
    if (unchecked.length === 0) return { ok: true, value: entry }
    if (limit?.mayVerify(entry.body, unchecked.length) === false) {
      return { ok: false, code: 'overdrawn', reason: 'too many entries in too short a time' }
    }
    for (const { payload, author, signature } of unchecked) {
      if (verifySignature(payload, author, signature)) continue
      limit?.recordForgery()
      return { ok: false, code: 'forged', reason: `the signature is not that of ${author.id}` }
    }
    for (const part of unchecked) verified.add(part.entry, part.author)
    return { ok: true, value: entry }
  } catch (thrown) {
    return malformedResult(reasonOf(thrown))
  }
}

/** A decoded record or tombstone whose signature has not been checked yet. */
interface UnverifiedEntry {
  readonly entry: SignedEntry
  readonly payload: Uint8Array
  readonly signature: Uint8Array
  readonly author: SignerIdentity
}

/**
 * Decodes an entry, and returns it with the signatures that still have to be verified. Returns undefined for an entry
 * from a newer version. Throws on malformed input.
 */
function decodeWithoutVerifying(
  packed: Uint8Array,
  verified: VerifiedEntryCache,
): { readonly entry: SignedEntry; readonly unchecked: readonly UnverifiedEntry[] } | undefined {
  const envelope = new Uint8Array(packed)
  const hash = hashEnvelope(envelope)
  const known = verified.findEntry(hash)
  if (known) return { entry: known, unchecked: [] }
  // Pass a throwaway view of the bytes. msgpackr attaches a DataView to its input, which would otherwise stay in memory
  // along with `envelope`.
  const { payload, publicKey, signature } = decodeEnvelope(envelope.subarray())
  // Require the canonical encoding. Otherwise a forwarding node could re-encode an entry, giving it a new hash with the
  // same signature.
  if (Buffer.compare(encodeEnvelope({ payload, publicKey, signature }), envelope) !== 0) {
    return throwMalformed('the envelope is not canonical')
  }
  const author = verified.signerFor(publicKey)
  let nestedUnverified: readonly UnverifiedEntry[] = []
  const body = decodeEntryBody(payload, author.id, {
    parseCache: verified.parseCache,
    decodeRevokedRecord: (bytes) => {
      const read = decodeWithoutVerifying(bytes, verified)
      if (!read || !isRecord(read.entry)) return throwMalformed('it does not end a record')
      nestedUnverified = read.unchecked
      return read.entry
    },
  })
  if (!body) return undefined
  if (body.kind === 'record' && envelope.length > recordLimits.recordBytes) {
    return throwMalformed('the record is too long')
  }
  const entry = { body, envelope, hash }
  return { entry, unchecked: [...nestedUnverified, { entry, payload, signature, author }] }
}

export function encodeSyncMessage(message: SyncMessage): Uint8Array {
  switch (message.type) {
    case 'probe':
    case 'match':
    case 'agreed':
      return pack([message.type, message.root])
    case 'buckets':
      return pack([message.type, message.root, message.buckets])
    case 'summary':
      return pack([
        message.type,
        message.buckets,
        message.stamps.map((stamp) => [stamp.id, ...stamp.version, stamp.hash]),
        message.last,
      ])
    case 'delta': {
      const { type, carried, want, last, isSponsored } = message
      return pack([
        type,
        carried.map(packSignedEntryWithTtl),
        want,
        last,
        ...(isSponsored ? [true] : []),
      ])
    }
    case 'welcome':
      return pack([message.type, message.subnets.map(({ text }) => text)])
    case 'trust':
      return pack([message.type, message.digest, message.asks])
    case 'papers':
      return pack([message.type, message.credentials])
    case 'clock':
      return pack([message.type, message.wallMs])
    case 'survey':
      return pack([message.type, message.query])
    case 'health':
      return pack([message.type, message.query, message.reports])
    case 'want-pages':
    case 'pages':
      return pack(packListSyncMessage(message))
    case 'nat':
      return pack([message.type, message.dialled, message.outside?.text ?? null])
    case 'path': {
      const { type, step, family, candidate, test, mtu, seenAt, relayed } = message
      const rest: unknown[] = relayed ? [relayed.from, relayed.to] : []
      if (message.sharesGateway) rest.push(true)
      return pack([type, step, family, candidate, test, mtu, seenAt?.text ?? null, ...rest])
    }
    default:
      return unreachable(message)
  }
}

/**
 * Decodes a sync message. Undecodable entries are skipped, so that an entry from a newer version does not block the
 * rest.
 */
export function decodeSyncMessage(
  packed: Uint8Array,
  verified = new VerifiedEntryCache(),
  limit?: RateLimitOnSignatureChecks,
): DecodeResult<SyncMessage> {
  if (packed.length > syncLimits.messageBytes) return malformedResult('the message is too long')
  try {
    const fields = expectTuple(unpack(packed), 16, 'the message')
    const message = decodeMessageFields(fields, verified, limit)
    return message
      ? { ok: true, value: message }
      : { ok: false, code: 'unsupported', reason: 'a message of a newer version' }
  } catch (thrown) {
    return malformedResult(reasonOf(thrown))
  }
}

/**
 * Splits an encoded `delta` sync message into several, each with at most `entriesMax` records or tombstones. Signatures
 * are not verified. Any other message is returned unchanged.
 */
export function splitDeltaMessage(packed: Uint8Array, entriesMax: number): Uint8Array[] {
  try {
    const [type, carried, want, last, ...rest] = expectTuple(unpack(packed), 16, 'the message')
    const all = type === 'delta' ? expectTuple(carried, syncLimits.stamps, 'entries') : []
    if (all.length <= entriesMax) return [packed]
    return Array.from({ length: Math.ceil(all.length / entriesMax) }, (_, at) => {
      const end = (at + 1) * entriesMax
      const ending = end < all.length ? [[], false] : [want, last]
      return pack([type, all.slice(end - entriesMax, end), ...ending, ...rest])
    })
  } catch {
    // Return a malformed message unchanged, so that `decodeSyncMessage` reports the error.
    return [packed]
  }
}

function decodeMessageFields(
  fields: readonly unknown[],
  verified: VerifiedEntryCache,
  limit: RateLimitOnSignatureChecks | undefined,
): SyncMessage | undefined {
  const type = expectString(fields[0], 16, 'the message type')
  switch (type) {
    case 'probe':
    case 'match':
    case 'agreed':
      return { type, root: expectDigest(fields[1]) }
    case 'buckets': {
      const buckets = expectList(fields[2], syncLimits.buckets, 'buckets', expectDigest)
      return { type, root: expectDigest(fields[1]), buckets }
    }
    case 'summary': {
      const buckets = expectList(fields[1], syncLimits.buckets, 'buckets', (value) =>
        expectNonNegativeInteger(value, 'a bucket'),
      )
      const stamps = expectList(fields[2], syncLimits.stamps, 'stamps', decodeVersionStamp)
      return { type, buckets, stamps, last: expectBoolean(fields[3], 'last') }
    }
    case 'delta': {
      const carried = expectList(fields[1], syncLimits.stamps, 'entries', (value) =>
        decodeSignedEntryWithTtl(value, verified, limit),
      )
      const want = expectList(fields[2], syncLimits.wants, 'wants', (value) =>
        expectString(value, 64, 'an id'),
      )
      return {
        type,
        carried: carried.filter((item) => item !== undefined),
        want,
        last: expectBoolean(fields[3], 'last'),
        ...(fields[4] === true && { isSponsored: true }),
      }
    }
    case 'welcome':
      return {
        type,
        subnets: expectList(fields[1], 2, 'subnets', (value) =>
          expectCanonicalPrefix(value, 'a subnet'),
        ),
      }
    case 'clock':
      return { type, wallMs: expectNonNegativeInteger(fields[1], 'a time') }
    case 'trust':
      return { type, digest: expectDigest(fields[1]), asks: expectBoolean(fields[2], 'asks') }
    case 'papers': {
      const credentials = expectList(fields[1], credentialLimits.perMessage, 'papers', (value) =>
        expectBytes(value, credentialLimits.bytes, 'a credential'),
      )
      return { type, credentials }
    }
    case 'survey':
      return { type, query: expectString(fields[1], 32, 'a query') }
    case 'health': {
      const reports = expectList(fields[2], syncLimits.healthReports, 'reports', (value) =>
        expectBytes(value, healthReportLimits.reportBytes, 'a report'),
      )
      return { type, query: expectString(fields[1], 32, 'a query'), reports }
    }
    case 'want-pages':
    case 'pages':
      return decodeListSyncMessage(type, fields)
    case 'nat':
      return {
        type,
        dialled: expectString(fields[1], 128, 'a multiaddr'),
        outside: decodeOptionalAddress(fields[2]),
      }
    case 'path':
      return decodePathMessage(fields)
    default:
      return undefined
  }
}

function decodePathMessage(fields: readonly unknown[]): PathTestMessage | undefined {
  const [, name, family, candidate, test, mtu, seenAt, from, to] = fields
  const step = pathTestMessageKinds.find((known) => known === name)
  return (
    step && {
      type: 'path',
      step,
      family: family === 4 || family === 6 ? family : throwMalformed('an unknown family'),
      candidate: expectString(candidate, 128, 'a candidate'),
      test: expectNonNegativeInteger(test, 'a test'),
      mtu: expectNonNegativeInteger(mtu, 'an MTU'),
      seenAt: decodeOptionalAddress(seenAt),
      ...(fields.at(-1) === true && { sharesGateway: true }),
      ...(to !== undefined && {
        relayed: {
          from: expectString(from, 64, 'a node') as NodeId,
          to: expectString(to, 64, 'a node') as NodeId,
        },
      }),
    }
  )
}

const decodeOptionalAddress = (value: unknown): Address | undefined =>
  value === null ? undefined : expectCanonicalAddress(value, 'an address')

const expectDigest = (value: unknown): string => expectString(value, 64, 'a digest')

function decodeVersionStamp(value: unknown): VersionStamp {
  const [id, first, second, hash] = expectTuple(value, 4, 'a stamp')
  return {
    id: expectString(id, 64, 'an id'),
    version: [
      expectNonNegativeInteger(first, 'a version number'),
      expectNonNegativeInteger(second, 'a version number'),
    ],
    hash: expectString(hash, 16, 'a hash'),
  }
}

/**
 * Encodes a record or tombstone with its remaining lifetime. Records never expire, so their lifetime is encoded as
 * null.
 */
export const packSignedEntryWithTtl = ({ entry, remainMs }: SignedEntryWithTtl): unknown => [
  entry.envelope,
  Number.isFinite(remainMs) ? Math.ceil(remainMs) : null,
]

/**
 * The inverse of `packSignedEntryWithTtl`. Throws MalformedError if `value` is not an [envelope, lifetime] pair.
 * Returns undefined if the pair is well formed but the record or tombstone in it cannot be decoded.
 */
export function decodeSignedEntryWithTtl(
  value: unknown,
  verified = new VerifiedEntryCache(),
  limit?: RateLimitOnSignatureChecks,
): SignedEntryWithTtl | undefined {
  const [envelope, remainMs] = expectTuple(value, 2, 'a carried entry')
  const packed = expectBytes(envelope, recordLimits.envelopeBytes, 'an envelope')
  const decoded = decodeAndVerifyEntry(packed, verified, limit)
  if (!decoded.ok) return undefined
  return {
    entry: decoded.value,
    remainMs:
      remainMs === null
        ? Number.POSITIVE_INFINITY
        : expectNonNegativeInteger(remainMs, 'a remainder'),
  }
}

const malformedResult = (reason: string): DecodeResult<never> => ({
  ok: false,
  code: 'malformed',
  reason,
})

const reasonOf = (thrown: unknown): string =>
  thrown instanceof Error ? thrown.message.slice(0, 200) : 'unknown'
