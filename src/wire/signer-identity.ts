/** Verifies signatures with another node's public key. */

import { createPublicKey, type KeyObject, verify } from 'node:crypto'
import type { NodeId } from '../core/records/record.ts'
import { nodeIdOf, spkiHeader } from './signature.ts'

export class SignerIdentity {
  readonly id: NodeId
  readonly publicKey: Uint8Array
  #key: KeyObject | undefined

  constructor(publicKey: Uint8Array) {
    this.id = nodeIdOf(publicKey)
    this.publicKey = publicKey
  }

  /**
   * The public key as a KeyObject. It is created on first use, because creating one takes longer than decoding a whole
   * record, and uses off-heap memory.
   */
  get key(): KeyObject {
    this.#key ??= createPublicKey({
      key: Buffer.concat([spkiHeader, this.publicKey]),
      format: 'der',
      type: 'spki',
    })
    return this.#key
  }
}

export const verifySignature = (
  payload: Uint8Array,
  author: SignerIdentity,
  signature: Uint8Array,
): boolean => verify(null, payload, author.key, signature)
