/** Reads and writes state files: a frame with owner, format version and checksum around the contents. */

import { crc32 } from 'node:zlib'
import { credentialLimits } from '../../core/admission/credential.ts'
import type { RotationProgress } from '../../core/admission/keyring.ts'
import type { OwnState } from '../../core/effect.ts'
import type { LinkAddress } from '../../core/kernel/route.ts'
import type { Detour } from '../../core/paths/path.ts'
import { type NodeId, recordLimits } from '../../core/records/record.ts'
import type { Carried } from '../../core/sync-message.ts'
import { carriedFrom, decodeEntry, packCarried } from '../../wire/codec.ts'
import { packBehind, unpack } from '../../wire/packing.ts'
import {
  bytes,
  canonicalAddress,
  canonicalPrefix,
  fail,
  list,
  map,
  natural,
  text,
} from '../../wire/shape.ts'
import { Verified } from '../../wire/verified.ts'

/** `own` and `known` are also the names of the files. `lists` is a directory with a file for each node. */
export type FileKind = 'own' | 'known' | 'lists'

export type Unframed =
  | { readonly ok: true; readonly contents: unknown }
  | {
      readonly ok: false
      readonly code: 'damaged' | 'newer-version' | 'foreign-key'
      /** The detail for `code`: the kind of damage, the format version or the file's owner. */
      readonly fact: string
    }

// Every format version starts with this header. The checksum covers everything else, so an older agent can tell a newer
// file from a damaged one.
//
//     8 bytes magic | 4 bytes version | 4 bytes CRC-32 | msgpack [kind, owner, contents]
const magic = Buffer.from('starling')
const version = 1
const versionAt = magic.length
const checksumAt = versionAt + 4
const bodyAt = checksumAt + 4

export function frame(file: {
  readonly kind: FileKind
  readonly owner: NodeId
  readonly contents: unknown
}): Uint8Array {
  const framed = packBehind(Buffer.alloc(bodyAt), [file.kind, file.owner, file.contents])
  magic.copy(framed)
  framed.writeUInt32BE(version, versionAt)
  framed.writeUInt32BE(checksum(framed), checksumAt)
  return framed
}

export function unframe(
  bytes: Buffer,
  expected: { readonly kind: FileKind; readonly owner: NodeId | 'any' },
): Unframed {
  if (bytes.length < bodyAt) return damaged('too short')
  if (!bytes.subarray(0, versionAt).equals(magic)) return damaged('not a starling file')
  if (bytes.readUInt32BE(checksumAt) !== checksum(bytes)) return damaged('checksum')
  const found = bytes.readUInt32BE(versionAt)
  if (found > version) return { ok: false, code: 'newer-version', fact: `format ${found}` }
  const fields = unpackQuietly(bytes.subarray(bodyAt))
  if (!Array.isArray(fields) || fields.length < 3) return damaged('contents')
  const [kind, owner, contents] = fields as unknown[]
  if (kind !== expected.kind) return damaged(`it is a file of another kind, ${String(kind)}`)
  return expected.owner === 'any' || owner === expected.owner
    ? { ok: true, contents }
    : { ok: false, code: 'foreign-key', fact: String(owner) }
}

function unpackQuietly(body: Uint8Array): unknown {
  try {
    return unpack(body)
  } catch {
    // msgpackr throws on malformed input. The caller reports the invalid contents.
    return undefined
  }
}

const checksum = (framed: Buffer): number =>
  crc32(framed.subarray(bodyAt), crc32(framed.subarray(0, checksumAt)))

const damaged = (fact: string): Unframed => ({ ok: false, code: 'damaged', fact })

/**
 * The most cached entries: enough for the nodes, tombstones and fences at the highest `nodesMax`. Any excess is
 * dropped, which is harmless for a cache.
 */
export const knownMax = 81_920

/**
 * The most stored gateway addresses: one per family on the current bridge, and on each earlier bridge that could not be
 * cleaned up.
 */
const gatewaysMax = 64
/** The maximum length of an interface name. */
const nameMax = 15

/** Converts the node's own state to plain values. `ownFrom` is the inverse, and throws on invalid contents. */
export const packOwn = (own: OwnState): unknown => ({
  entry: own.entry?.envelope ?? null,
  incarnation: own.incarnation,
  announced: own.announced.map((prefix) => prefix.text),
  gateways: own.gateways.map(({ link, address, length }) => [link, address.text, length]),
  certificate: own.certificate ?? null,
  papers: own.credentials ?? [],
  ...(own.detours && {
    detours: own.detours.slice(0, knownMax).map(({ node, family, relay }) => [node, family, relay]),
  }),
  ...(own.rotation && { rotation: own.rotation }),
  ...(own.inEffect && { inEffect: own.inEffect }),
})

export function ownFrom(contents: unknown): OwnState {
  const fields = map(contents, 'the own state')
  return {
    entry: fields.entry === null ? undefined : entryFrom(fields.entry),
    incarnation: natural(fields.incarnation, 'incarnation'),
    announced: list(fields.announced, recordLimits.extras, 'announced', (text) =>
      canonicalPrefix(text, 'an announced prefix'),
    ),
    gateways: list(fields.gateways ?? [], gatewaysMax, 'gateways', gatewayFrom),
    ...credentialsFrom(fields),
    ...(fields.detours !== undefined && {
      detours: list(fields.detours, knownMax, 'detours', detourFrom),
    }),
    ...(fields.rotation !== undefined && { rotation: rotationFrom(fields.rotation) }),
    ...(fields.inEffect !== undefined && {
      inEffect: list(fields.inEffect, recordLimits.staged, 'inEffect', shortText),
    }),
  }
}

function rotationFrom(value: unknown): RotationProgress {
  const { keyId, sharedKeyId, awaited } = map(value, 'the rotation')
  return {
    keyId: shortText(keyId),
    sharedKeyId: shortText(sharedKeyId),
    awaited: list(awaited, knownMax, 'awaited nodes', (each) => {
      const { tag, id, name } = map(each, 'an awaited node')
      return { tag: shortText(tag), id: shortText(id), name: shortText(name) }
    }),
  }
}

const shortText = (value: unknown): string => text(value, 64, 'a name')

/** Decodes the stored credentials. Both fields are missing in files from versions without certificates. */
function credentialsFrom({ certificate = null, papers = [] }: Record<string, unknown>): {
  certificate?: Uint8Array
  credentials?: readonly Uint8Array[]
} {
  const kept = list(papers, 2 * credentialLimits.kept, 'papers', (each) =>
    bytes(each, credentialLimits.bytes, 'a credential'),
  )
  return {
    ...(certificate === null
      ? {}
      : { certificate: bytes(certificate, credentialLimits.bytes, 'the certificate') }),
    ...(kept.length > 0 ? { credentials: kept } : {}),
  }
}

function detourFrom(value: unknown): Detour {
  const [node, family, relay] = list(value, 3, 'a detour', (part) => part)
  return {
    node: text(node, 64, 'a node') as NodeId,
    family: family === 4 || family === 6 ? family : fail('a family is neither 4 nor 6'),
    relay: text(relay, 64, 'a relay') as NodeId,
  }
}

function gatewayFrom(value: unknown): LinkAddress {
  const [link, address, length] = list(value, 3, 'a gateway', (part) => part)
  return {
    link: text(link, nameMax, 'a link'),
    address: canonicalAddress(address, 'a gateway'),
    length: natural(length, 'a prefix length'),
  }
}

export const packKnown = (known: readonly Carried[]): unknown =>
  known.slice(0, knownMax).map(packCarried)

/** Decodes the cached entries, skipping any that this version cannot read. Their nodes will send them again. */
export function knownFrom(contents: unknown): Carried[] {
  const verified = new Verified()
  const first = Array.isArray(contents) ? contents.slice(0, knownMax) : contents
  return list(first, knownMax, 'known entries', (item) => carriedFrom(item, verified)).filter(
    (carried) => carried !== undefined,
  )
}

function entryFrom(value: unknown) {
  const decoded = decodeEntry(bytes(value, recordLimits.envelopeBytes, 'the own entry'))
  return decoded.ok ? decoded.value : fail(`the own entry: ${decoded.reason}`)
}
