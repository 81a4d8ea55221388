/**
 * Simulates a newer version of the agent, which adds unknown fields to its records. The records pass through the
 * current decoder before other nodes see them.
 */

import { sign } from 'node:crypto'
import type { EntrySigner, RecordOrTombstone, SignedEntry } from '../../src/core/records/record.ts'
import { invariant } from '../../src/core/step/invariant.ts'
import { encodeEntryBody, encodeEnvelope } from '../../src/wire/body.ts'
import { decodeAndVerifyEntry } from '../../src/wire/codec.ts'
import { pack, unpack } from '../../src/wire/packing.ts'
import type { KeyPair } from '../../src/wire/signature.ts'

export const signerThatMimicsNewerAgent =
  (keys: KeyPair): EntrySigner =>
  <B extends RecordOrTombstone>(body: B): SignedEntry<B> => {
    const fields = unpack(encodeEntryBody(body)) as Record<string, unknown>
    const payload = pack({ ...fields, protocol: 2, shoeSize: [38, { half: true }] })
    const signature = sign(null, payload, keys.privateKey)
    const decoded = decodeAndVerifyEntry(
      encodeEnvelope({ payload, publicKey: keys.publicKey, signature }),
    )
    invariant(decoded.ok, 'a later version is read')
    return decoded.value as SignedEntry<B>
  }
