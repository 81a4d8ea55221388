/**
 * Encodes and decodes state files. Each file wraps its contents with the owning node's id, a format version and a
 * checksum.
 */

import { crc32 } from 'node:zlib'
import { credentialLimits } from '../../core/admission/credential.ts'
import type { KeyLineage, KeyRotationProgress } from '../../core/admission/keyring.ts'
import type { IpAddressOnInterface } from '../../core/kernel/route.ts'
import type { StoredRelayChoice } from '../../core/paths/path-to-peer.ts'
import { type NodeId, recordLimits } from '../../core/records/record.ts'
import type { OwnNodeState } from '../../core/vocabulary/effect.ts'
import type { SignedEntryWithTtl } from '../../core/vocabulary/sync-message.ts'
import {
  decodeAndVerifyEntry,
  decodeSignedEntryWithTtl,
  packSignedEntryWithTtl,
} from '../../wire/codec.ts'
import { packWithHeader, unpack } from '../../wire/packing.ts'
import {
  expectBytes,
  expectCanonicalAddress,
  expectCanonicalPrefix,
  expectList,
  expectMap,
  expectNonNegativeInteger,
  expectString,
  throwMalformed,
} from '../../wire/shape.ts'
import { VerifiedEntryCache } from '../../wire/verified-entry-cache.ts'

/**
 * The kinds of state files, named as on disk. `own` holds this node's state, and `known` the cached records of other
 * nodes. `lists` is a directory with one file of published container lists per node.
 */
export type StateFileKind = 'own' | 'known' | 'lists'

export type StateFileDecodeResult =
  | { readonly ok: true; readonly contents: unknown }
  | {
      readonly ok: false
      readonly code: 'damaged' | 'newer-version' | 'foreign-key'
      /**
       * A detail for the error, depending on `code`:
       * - `damaged`: the kind of damage.
       * - `newer-version`: the file's format version.
       * - `foreign-key`: the id of the node that wrote the file.
       */
      readonly detail: string
    }

// Every format version starts with this header. The checksum covers everything else, so an older agent can tell a newer
// file from a damaged one.
//
//     8 bytes magic | 4 bytes version | 4 bytes CRC-32 | msgpack [kind, owner, contents]
const magic = Buffer.from('starling')
const formatVersion = 1
const versionOffset = magic.length
const checksumOffset = versionOffset + 4
const bodyOffset = checksumOffset + 4

export function encodeStateFile(file: {
  readonly kind: StateFileKind
  readonly owner: NodeId
  readonly contents: unknown
}): Uint8Array {
  const framed = packWithHeader(Buffer.alloc(bodyOffset), [file.kind, file.owner, file.contents])
  magic.copy(framed)
  framed.writeUInt32BE(formatVersion, versionOffset)
  framed.writeUInt32BE(checksum(framed), checksumOffset)
  return framed
}

export function decodeStateFile(
  bytes: Buffer,
  expected: { readonly kind: StateFileKind; readonly owner: NodeId | 'any' },
): StateFileDecodeResult {
  if (bytes.length < bodyOffset) return damagedResult('too short')
  if (!bytes.subarray(0, versionOffset).equals(magic)) return damagedResult('not a starling file')
  if (bytes.readUInt32BE(checksumOffset) !== checksum(bytes)) return damagedResult('checksum')
  const found = bytes.readUInt32BE(versionOffset)
  if (found > formatVersion) return { ok: false, code: 'newer-version', detail: `format ${found}` }
  const fields = tryUnpack(bytes.subarray(bodyOffset))
  if (!Array.isArray(fields) || fields.length < 3) return damagedResult('contents')
  const [kind, owner, contents] = fields as unknown[]
  if (kind !== expected.kind) return damagedResult(`it is a file of another kind, ${String(kind)}`)
  return expected.owner === 'any' || owner === expected.owner
    ? { ok: true, contents }
    : { ok: false, code: 'foreign-key', detail: String(owner) }
}

function tryUnpack(body: Uint8Array): unknown {
  try {
    return unpack(body)
  } catch {
    // The caller reports the invalid contents.
    return undefined
  }
}

const checksum = (framed: Buffer): number =>
  crc32(framed.subarray(bodyOffset), crc32(framed.subarray(0, checksumOffset)))

const damagedResult = (detail: string): StateFileDecodeResult => ({
  ok: false,
  code: 'damaged',
  detail,
})

/**
 * The limit on the node records and tombstones that are cached on disk. It fits the largest cluster that the settings
 * allow. Any excess is dropped, and fetched from peers again.
 */
export const maxCachedNodeEntries = 81_920

/** The maximum number of bridge addresses to store, including old addresses that the agent has failed to remove. */
const maxStoredGateways = 64
/** The maximum length of an interface name. */
const maxInterfaceNameLength = 15

/** Converts the node's own state to plain values. `decodeOwnState` is the inverse, and throws on invalid contents. */
export const packOwnState = (own: OwnNodeState): unknown => ({
  entry: own.entry?.envelope ?? null,
  incarnation: own.incarnation,
  announced: own.announced.map((prefix) => prefix.text),
  gateways: own.gateways.map(({ link, address, length }) => [link, address.text, length]),
  certificate: own.certificate ?? null,
  papers: own.credentials ?? [],
  ...(own.detours && {
    detours: own.detours
      .slice(0, maxCachedNodeEntries)
      .map(({ node, family, relay }) => [node, family, relay]),
  }),
  ...(own.rotation && { rotation: own.rotation }),
  ...(own.inEffect && { inEffect: own.inEffect }),
})

export function decodeOwnState(contents: unknown): OwnNodeState {
  const fields = expectMap(contents, 'the own state')
  return {
    entry: fields.entry === null ? undefined : decodeOwnEntry(fields.entry),
    incarnation: expectNonNegativeInteger(fields.incarnation, 'incarnation'),
    announced: expectList(fields.announced, recordLimits.extras, 'announced', (text) =>
      expectCanonicalPrefix(text, 'an announced prefix'),
    ),
    gateways: expectList(fields.gateways ?? [], maxStoredGateways, 'gateways', decodeGateway),
    ...decodeStoredCredentials(fields),
    ...(fields.detours !== undefined && {
      detours: expectList(fields.detours, maxCachedNodeEntries, 'detours', decodeRelayChoice),
    }),
    ...(fields.rotation !== undefined && { rotation: decodeKeyRotation(fields.rotation) }),
    ...(fields.inEffect !== undefined && {
      inEffect: expectList(fields.inEffect, recordLimits.staged, 'inEffect', expectShortString),
    }),
  }
}

function decodeKeyRotation(value: unknown): KeyRotationProgress {
  const { keyId, sharedKeyId, awaited, newest, lockedOut } = expectMap(value, 'the rotation')
  return {
    ...(newest !== undefined && { newest: decodeKeyLineage(newest) }),
    ...(lockedOut !== undefined && {
      lockedOut: expectList(lockedOut, maxCachedNodeEntries, 'locked-out nodes', (each) => {
        const { node, name } = expectMap(each, 'a locked-out node')
        return { node: expectShortString(node), name: expectShortString(name) }
      }),
    }),
    keyId: expectShortString(keyId),
    sharedKeyId: expectShortString(sharedKeyId),
    awaited: expectList(awaited, maxCachedNodeEntries, 'awaited nodes', (each) => {
      const { tag, id, name } = expectMap(each, 'an awaited node')
      return {
        tag: expectShortString(tag),
        id: expectShortString(id),
        name: expectShortString(name),
      }
    }),
  }
}

function decodeKeyLineage(value: unknown): KeyLineage {
  const { lineage, serial } = expectMap(value, 'the newest key')
  return {
    lineage: expectShortString(lineage),
    serial: expectNonNegativeInteger(serial, 'a serial'),
  }
}

const expectShortString = (value: unknown): string => expectString(value, 64, 'a name')

/**
 * Decodes the node's stored certificate and its other credentials (`papers`). Both fields are optional.
 */
function decodeStoredCredentials({ certificate = null, papers = [] }: Record<string, unknown>): {
  certificate?: Uint8Array
  credentials?: readonly Uint8Array[]
} {
  const kept = expectList(papers, 2 * credentialLimits.stored, 'papers', (each) =>
    expectBytes(each, credentialLimits.bytes, 'a credential'),
  )
  return {
    ...(certificate === null
      ? {}
      : { certificate: expectBytes(certificate, credentialLimits.bytes, 'the certificate') }),
    ...(kept.length > 0 ? { credentials: kept } : {}),
  }
}

function decodeRelayChoice(value: unknown): StoredRelayChoice {
  const [node, family, relay] = expectList(value, 3, 'a detour', (part) => part)
  return {
    node: expectString(node, 64, 'a node') as NodeId,
    family: family === 4 || family === 6 ? family : throwMalformed('a family is neither 4 nor 6'),
    relay: expectString(relay, 64, 'a relay') as NodeId,
  }
}

function decodeGateway(value: unknown): IpAddressOnInterface {
  const [link, address, length] = expectList(value, 3, 'a gateway', (part) => part)
  return {
    link: expectString(link, maxInterfaceNameLength, 'a link'),
    address: expectCanonicalAddress(address, 'a gateway'),
    length: expectNonNegativeInteger(length, 'a prefix length'),
  }
}

export const packCachedNodeEntries = (entries: readonly SignedEntryWithTtl[]): unknown =>
  entries.slice(0, maxCachedNodeEntries).map(packSignedEntryWithTtl)

/**
 * Decodes the cached node records and tombstones. Any that this version cannot read are skipped, because their nodes
 * will send them again.
 */
export function decodeCachedNodeEntries(contents: unknown): SignedEntryWithTtl[] {
  const verified = new VerifiedEntryCache()
  const first = Array.isArray(contents) ? contents.slice(0, maxCachedNodeEntries) : contents
  return expectList(first, maxCachedNodeEntries, 'known entries', (item) =>
    decodeSignedEntryWithTtl(item, verified),
  ).filter((carried) => carried !== undefined)
}

function decodeOwnEntry(value: unknown) {
  const decoded = decodeAndVerifyEntry(
    expectBytes(value, recordLimits.envelopeBytes, 'the own entry'),
  )
  return decoded.ok ? decoded.value : throwMalformed(`the own entry: ${decoded.reason}`)
}
