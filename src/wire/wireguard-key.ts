/**
 * A node's WireGuard key pair, and the proof that the node holds the private key. X25519 keys cannot sign, so the proof
 * is a signature by the Ed25519 key with the same secret scalar.
 */

import { createPrivateKey, createPublicKey, hash, hkdfSync, sign } from 'node:crypto'
import type { NodeId, PublicKeyWithProof } from '../core/records/record.ts'
import { keyPairFromSeed } from './signature.ts'
import { SignerIdentity, verifySignature } from './signer-identity.ts'

export interface WireguardKey {
  readonly privateKey: Uint8Array
  readonly publicKeyWithProof: PublicKeyWithProof
}

// The fixed DER prefix of a raw X25519 key (RFC 8410).
const pkcs8Header = Buffer.from('302e020100300506032b656e04220420', 'hex')
const curve25519Prime = 2n ** 255n - 19n

/**
 * Derives a node's WireGuard key from `secret` and the node's id. Including the id gives two nodes different keys even
 * if the secret was cloned.
 */
export function deriveWireguardKey(secret: Uint8Array, node: NodeId): WireguardKey {
  const signer = keyPairFromSeed(
    new Uint8Array(hkdfSync('sha256', secret, '', ownershipStatement(node), 32)),
  )
  // The Ed25519 secret scalar (RFC 8032, 5.1.5). WireGuard clamps its private key in the same way.
  const privateKey = hash('sha512', signer.seed, 'buffer').subarray(0, 32)
  const key = createPrivateKey({
    key: Buffer.concat([pkcs8Header, privateKey]),
    format: 'der',
    type: 'pkcs8',
  })
  const publicKey = createPublicKey(key).export({ format: 'der', type: 'spki' }).subarray(-32)
  const proof = Buffer.concat([
    signer.publicKey,
    sign(null, ownershipStatement(node), signer.privateKey),
  ])
  return {
    privateKey,
    publicKeyWithProof: {
      publicKey: publicKey.toString('base64'),
      proof: proof.toString('base64'),
    },
  }
}

/**
 * Maps each verified WireGuard key object to the node that proved it owns the key. This avoids repeating the
 * verification, because all nodes' keys are checked whenever the kernel's state is reread.
 */
const verifiedKeyOwners = new WeakMap<PublicKeyWithProof, NodeId>()

export function verifyWireguardKeyOwnership(key: PublicKeyWithProof, node: NodeId): boolean {
  if (verifiedKeyOwners.get(key) === node) return true
  const proof = Buffer.from(key.proof, 'base64')
  const signer = proof.subarray(0, 32)
  const u = littleEndianToBigInt(Buffer.from(key.publicKey, 'base64'))
  const y = BigInt.asUintN(255, littleEndianToBigInt(signer))
  // Check that the WireGuard key (u) and the signing key (y) are the same curve point. They are if u = (1 + y) / (1 -
  // y) (RFC 7748, 4.1).
  if (u >= curve25519Prime || (u * (1n - y) - (1n + y)) % curve25519Prime !== 0n) return false
  if (!verifySignature(ownershipStatement(node), new SignerIdentity(signer), proof.subarray(32)))
    return false
  verifiedKeyOwners.set(key, node)
  return true
}

const ownershipStatement = (node: NodeId): Buffer =>
  Buffer.from(`starling wireguard key of ${node}`)

const littleEndianToBigInt = (littleEndian: Uint8Array): bigint =>
  littleEndian.reduceRight((sum, byte) => (sum << 8n) | BigInt(byte), 0n)
