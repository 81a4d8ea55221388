/**
 * Encodes the operator's credentials as bytes and text: certificates, revocations and join tokens. Reading never
 * throws.
 */

import { sign } from 'node:crypto'
import {
  type Certificate,
  type Credential,
  type CredentialVerifier,
  credentialLimits,
  type InvalidCredentialReason,
  type Revocation,
} from '../core/admission/credential.ts'
import { type NodeId, recordLimits } from '../core/records/record.ts'
import { decodeEnvelope, encodeEnvelope } from './body.ts'
import { pack, unpack } from './packing.ts'
import {
  expectBytes,
  expectCanonicalPrefix,
  expectList,
  expectNonNegativeInteger,
  expectPrintable,
  expectString,
  expectTuple,
  throwMalformed,
} from './shape.ts'
import { hashEnvelope, type KeyPair, keyPairFromSeed, nodeIdOf } from './signature.ts'
import { SignerIdentity, verifySignature } from './signer-identity.ts'

export interface JoinTokenGrant {
  readonly cluster: string
  readonly serial: number
  /** The node names that may join with this token, as a pattern in which `*` matches any characters. */
  readonly names: string
  readonly notAfterMs: number | undefined
}

export interface JoinToken {
  readonly keys: KeyPair
  readonly grant: JoinTokenGrant
  /** The bytes that the operator signed. */
  readonly bytes: Uint8Array
}

const formatVersion = 1

export const signCertificate = (
  content: Omit<Certificate, 'kind' | 'token'>,
  operator: KeyPair,
): Uint8Array => signEnvelope(certificatePayload(content, undefined), operator)

export const signRevocation = (content: Omit<Revocation, 'kind'>, operator: KeyPair): Uint8Array =>
  signEnvelope(revocationPayload(content), operator)

/** Creates a join token. `seed` is 32 random bytes from which the token's key pair is derived. */
export function createJoinToken(
  grant: JoinTokenGrant,
  operator: KeyPair,
  seed: Uint8Array,
): JoinToken {
  const keys = keyPairFromSeed(seed)
  return { keys, grant, bytes: signEnvelope(tokenPayload(grant, keys.publicKey), operator) }
}

/** Creates the certificate that a node with a join token signs for itself. */
export function signCertificateWithJoinToken(
  token: JoinToken,
  node: NodeId,
  name: string,
): Uint8Array {
  const { cluster, serial, notAfterMs } = token.grant
  const content = { cluster, serial, node, name, pinned: [], announce: [], notAfterMs }
  return signEnvelope(certificatePayload(content, token.bytes), token.keys)
}

/**
 * Creates a caching verifier for credentials. It accepts those signed by one of the `operatorKeys` (32-byte public
 * keys), or by any key if the list is empty.
 */
export function createCredentialVerifier(operatorKeys: readonly Uint8Array[]): CredentialVerifier {
  const isOperator = (key: Uint8Array): boolean =>
    operatorKeys.length === 0 || operatorKeys.some((each) => Buffer.compare(each, key) === 0)
  const cache = new Map<string, Credential | InvalidCredentialReason>()
  return (packed) => {
    if (packed.length > credentialLimits.bytes) return 'malformed'
    const hash = hashEnvelope(packed)
    const cached = cache.get(hash)
    if (cached !== undefined) return cached
    const credential = verifyCredential(new Uint8Array(packed), hash, isOperator)
    // Cache only valid credentials, so that an attacker cannot flush the cache with invalid ones.
    if (typeof credential === 'object') {
      if (cache.size >= cacheSizeMax) cache.clear()
      cache.set(hash, credential)
    }
    return credential
  }
}

const cacheSizeMax = 4 * credentialLimits.stored

function verifyCredential(
  packed: Uint8Array,
  hash: string,
  isOperator: (key: Uint8Array) => boolean,
): Credential | InvalidCredentialReason {
  try {
    const { payload, publicKey } = verifyEnvelope(packed)
    const fields = expectTuple(unpack(payload), 10, 'a credential')
    if (fields[0] === 'revocation') {
      const content = decodeRevocation(fields)
      if (!areBytesEqual(payload, revocationPayload(content))) return 'malformed'
      return isOperator(publicKey)
        ? { kind: 'revocation', ...content, bytes: packed, hash }
        : 'foreign-operator'
    }
    if (fields[0] !== 'certificate') return 'malformed'
    const content = decodeCertificate(fields)
    const tokenBytes =
      fields[9] === null ? undefined : expectBytes(fields[9], credentialLimits.bytes, 'a token')
    if (!areBytesEqual(payload, certificatePayload(content, tokenBytes))) return 'malformed'
    if (!tokenBytes) {
      return isOperator(publicKey)
        ? { kind: 'certificate', ...content, token: undefined, bytes: packed, hash }
        : 'foreign-operator'
    }
    const token = decodeSignedGrant(tokenBytes)
    if (!isOperator(token.signer)) return 'foreign-operator'
    const isHolder = Buffer.compare(token.publicKey, publicKey) === 0
    if (!isHolder || !isAllowedByToken(token.grant, content)) return 'forged'
    const id = nodeIdOf(publicKey)
    return { kind: 'certificate', ...content, token: id, bytes: packed, hash }
  } catch (thrown) {
    return thrown instanceof ForgedError ? 'forged' : 'malformed'
  }
}

class ForgedError extends Error {}

/**
 * Whether a certificate signed with a join token claims only what the token allows. The name must match the token's
 * pattern, and the expiry must equal the token's. A token never allows a node to pin or announce prefixes.
 */
function isAllowedByToken(
  grant: JoinTokenGrant,
  content: Omit<Certificate, 'kind' | 'token'>,
): boolean {
  return (
    content.cluster === grant.cluster &&
    content.serial === grant.serial &&
    content.notAfterMs === grant.notAfterMs &&
    content.pinned.length === 0 &&
    content.announce.length === 0 &&
    matchesNamePattern(content.name, grant.names)
  )
}

/**
 * Matches a name against a pattern with `*` wildcards. Avoids regular expressions, which could backtrack
 * catastrophically.
 */
export function matchesNamePattern(name: string, pattern: string): boolean {
  const [head = '', ...rest] = pattern.split('*')
  const tail = rest.pop()
  if (tail === undefined) return name === pattern
  if (!name.startsWith(head) || name.length < head.length + tail.length) return false
  let at = head.length
  for (const part of rest) {
    const found = name.indexOf(part, at)
    if (found < 0) return false
    at = found + part.length
  }
  return name.endsWith(tail) && name.length - tail.length >= at
}

/**
 * Decodes and verifies a signed envelope. Throws if its encoding is not canonical, or if its signature does not match
 * the public key that it contains.
 */
function verifyEnvelope(packed: Uint8Array): { payload: Uint8Array; publicKey: Uint8Array } {
  const envelope = decodeEnvelope(packed.subarray())
  if (!areBytesEqual(encodeEnvelope(envelope), packed))
    return throwMalformed('the envelope is not canonical')
  const { payload, publicKey, signature } = envelope
  if (!verifySignature(payload, new SignerIdentity(publicKey), signature))
    throw new ForgedError('signature')
  return { payload, publicKey }
}

function signEnvelope(payload: Uint8Array, { publicKey, privateKey }: KeyPair): Uint8Array {
  const signature = sign(null, payload, privateKey)
  return encodeEnvelope({ payload, publicKey, signature })
}

const certificatePayload = (
  content: Omit<Certificate, 'kind' | 'token'>,
  token: Uint8Array | undefined,
): Uint8Array =>
  pack([
    'certificate',
    formatVersion,
    content.cluster,
    content.serial,
    content.node,
    content.name,
    content.pinned.map((prefix) => prefix.text),
    content.announce.map((prefix) => prefix.text),
    content.notAfterMs ?? null,
    token ?? null,
  ])

const revocationPayload = (content: Omit<Revocation, 'kind'>): Uint8Array =>
  pack(['revocation', formatVersion, content.cluster, content.serial, content.subject])

const tokenPayload = (grant: JoinTokenGrant, publicKey: Uint8Array): Uint8Array =>
  pack([
    'token',
    formatVersion,
    grant.cluster,
    grant.serial,
    publicKey,
    grant.names,
    grant.notAfterMs ?? null,
  ])

function decodeCertificate(fields: readonly unknown[]): Omit<Certificate, 'kind' | 'token'> {
  const [, , cluster, serial, node, name, pinned, announce, notAfterMs] = fields
  const prefixes = expectList(pinned, credentialLimits.pinned, 'pinned', (each) =>
    expectCanonicalPrefix(each, 'a pinned prefix'),
  )
  if (prefixes.length === 2 && prefixes[0]?.family === prefixes[1]?.family)
    return throwMalformed('two pinned prefixes of one family')
  return {
    cluster: expectString(cluster, recordLimits.nameLength, 'cluster'),
    serial: expectNonNegativeInteger(serial, 'serial'),
    node: expectString(node, 64, 'node') as NodeId,
    name: expectPrintable(name, recordLimits.nameLength, 'name'),
    pinned: prefixes,
    announce: expectList(announce, credentialLimits.announce, 'announce', (each) =>
      expectCanonicalPrefix(each, 'an announced prefix'),
    ),
    notAfterMs: decodeOptionalTime(notAfterMs),
  }
}

const decodeRevocation = (fields: readonly unknown[]): Omit<Revocation, 'kind'> => ({
  cluster: expectString(fields[2], recordLimits.nameLength, 'cluster'),
  serial: expectNonNegativeInteger(fields[3], 'serial'),
  subject: expectString(fields[4], 64, 'subject') as NodeId,
})

interface SignedGrant {
  readonly grant: JoinTokenGrant
  readonly publicKey: Uint8Array
  readonly signer: Uint8Array
}

function decodeSignedGrant(packed: Uint8Array): SignedGrant {
  const { payload, publicKey: signer } = verifyEnvelope(packed)
  const fields = expectTuple(unpack(payload), 7, 'a token')
  if (fields[0] !== 'token') return throwMalformed('a token of another kind')
  const publicKey = expectBytes(fields[4], 32, "the token's key")
  const grant: JoinTokenGrant = {
    cluster: expectString(fields[2], recordLimits.nameLength, 'cluster'),
    serial: expectNonNegativeInteger(fields[3], 'serial'),
    names: expectPrintable(fields[5], recordLimits.nameLength, 'names'),
    notAfterMs: decodeOptionalTime(fields[6]),
  }
  return areBytesEqual(payload, tokenPayload(grant, publicKey))
    ? { grant, publicKey, signer }
    : throwMalformed('the token is not canonical')
}

const decodeOptionalTime = (value: unknown): number | undefined =>
  value === null ? undefined : expectNonNegativeInteger(value, 'a time')

const areBytesEqual = (a: Uint8Array, b: Uint8Array): boolean => Buffer.compare(a, b) === 0

const textPrefixes = {
  credential: 'starling-paper:',
  token: 'starling-token:',
  operator: 'starling-operator:',
} as const

export const formatCredential = (packed: Uint8Array): string =>
  `${textPrefixes.credential}${base64(packed)}`

/**
 * Extracts the credentials from a string, one per line, skipping blank lines and comments. Returns undefined if any
 * line is invalid.
 */
export function parseCredentials(text: string): Uint8Array[] | undefined {
  const found: Uint8Array[] = []
  for (const line of text.split('\n').map((each) => each.trim())) {
    if (line === '' || line.startsWith('#')) continue
    const packed = decodePrefixedBase64(line, textPrefixes.credential)
    if (!packed || packed.length > credentialLimits.bytes) return undefined
    found.push(packed)
  }
  return found
}

export const formatJoinToken = ({ keys, bytes: packed }: JoinToken): string =>
  `${textPrefixes.token}${base64(pack([keys.seed, packed]))}`

/**
 * Parses a join token, or returns undefined if it is invalid. Whether its signer is the operator is checked later, by
 * the cluster.
 */
export function parseJoinToken(text: string): JoinToken | undefined {
  const packed = decodePrefixedBase64(text.trim(), textPrefixes.token)
  if (!packed || packed.length > credentialLimits.bytes) return undefined
  try {
    const [seed, signedGrant] = expectList(unpack(packed), 2, 'a token', (part) =>
      expectBytes(part, credentialLimits.bytes, 'a token'),
    )
    if (seed?.length !== 32 || !signedGrant) return undefined
    const keys = keyPairFromSeed(seed)
    const { grant, publicKey } = decodeSignedGrant(signedGrant)
    return areBytesEqual(publicKey, keys.publicKey)
      ? { keys, grant, bytes: signedGrant }
      : undefined
  } catch {
    // Any decoding error means that the string is not a token.
    return undefined
  }
}

export const formatOperatorKey = (publicKey: Uint8Array): string =>
  `${textPrefixes.operator}${base64(publicKey)}`

export function parseOperatorKey(text: string): Uint8Array | undefined {
  const key = decodePrefixedBase64(text, textPrefixes.operator)
  return key?.length === 32 && text === formatOperatorKey(key) ? key : undefined
}

const base64 = (packed: Uint8Array): string => Buffer.from(packed).toString('base64url')

function decodePrefixedBase64(text: string, textPrefix: string): Uint8Array | undefined {
  if (!text.startsWith(textPrefix)) return undefined
  const rest = text.slice(textPrefix.length)
  return /^[A-Za-z0-9_-]+$/.test(rest) ? new Uint8Array(Buffer.from(rest, 'base64url')) : undefined
}
