/** Creates correctly signed envelopes with any payload, as a misbehaving member could. */

import { sign } from 'node:crypto'
import { encodeEnvelope } from '../../src/wire/body.ts'
import type { NodeFixture } from '../core/fixtures.ts'

export function signedEnvelope({ keys }: NodeFixture, payload: Uint8Array): Uint8Array {
  const signature = sign(null, payload, keys.privateKey)
  return encodeEnvelope({ payload, publicKey: keys.publicKey, signature })
}
