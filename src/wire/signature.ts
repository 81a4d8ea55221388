/**
 * A node's Ed25519 key pair (RFC 8032). It authenticates the node's libp2p connections, and signs the records and
 * tombstones that it publishes.
 */

import { createPrivateKey, createPublicKey, hash, type KeyObject, sign } from 'node:crypto'
import { base58btc } from 'multiformats/bases/base58'
import type { EntrySigner, NodeId, RecordOrTombstone, SignedEntry } from '../core/records/record.ts'
import { encodeEntryBody, encodeEnvelope } from './body.ts'

export interface KeyPair {
  readonly id: NodeId
  readonly privateKey: KeyObject
  /** 32 bytes, from which libp2p derives the same key pair. */
  readonly seed: Uint8Array
  /** The raw 32-byte public key. */
  readonly publicKey: Uint8Array
}

// The fixed DER prefix of a raw 32-byte Ed25519 key (RFC 8410).
const pkcs8Header = Buffer.from('302e020100300506032b657004220420', 'hex')
export const spkiHeader = Buffer.from('302a300506032b6570032100', 'hex')
// The prefix of a libp2p peer id: identity multihash of the protobuf {Type: Ed25519, Data: 32 bytes}.
const peerIdHeader = Buffer.from('002408011220', 'hex')

export function keyPairFromSeed(seed: Uint8Array): KeyPair {
  const der = Buffer.concat([pkcs8Header, seed])
  const privateKey = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' })
  const spki = createPublicKey(privateKey).export({ format: 'der', type: 'spki' })
  const publicKey = new Uint8Array(spki.subarray(spkiHeader.length))
  return { id: nodeIdOf(publicKey), privateKey, seed: new Uint8Array(seed), publicKey }
}

export function nodeIdOf(publicKey: Uint8Array): NodeId {
  return base58btc.baseEncode(Buffer.concat([peerIdHeader, publicKey])) as NodeId
}

export function isNodeId(text: string): text is NodeId {
  try {
    const bytes = base58btc.baseDecode(text)
    return bytes.length === peerIdHeader.length + 32 && nodeIdOf(bytes.slice(-32)) === text
  } catch {
    // The text is not base58.
    return false
  }
}

export function createEntrySigner(keys: KeyPair): EntrySigner {
  return <B extends RecordOrTombstone>(body: B): SignedEntry<B> => {
    const payload = encodeEntryBody(body)
    const signature = sign(null, payload, keys.privateKey)
    const envelope = encodeEnvelope({ payload, publicKey: keys.publicKey, signature })
    return { body, envelope, hash: hashEnvelope(envelope) }
  }
}

export const hashEnvelope = (envelope: Uint8Array): string => hash('sha256', envelope, 'hex')
