/** Whatever an agent holds in memory, it can also send and store, and others can read it: all have the same limits. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  decodeCachedNodeEntries,
  decodeOwnState,
  decodeStateFile,
  encodeStateFile,
  maxCachedNodeEntries,
  packCachedNodeEntries,
  packOwnState,
} from '../../../src/adapters/store/state-file-codec.ts'
import { credentialLimits } from '../../../src/core/admission/credential.ts'
import {
  buildReplyToBucketDigests,
  buildReplyToSummary,
} from '../../../src/core/gossip/anti-entropy-messages.ts'
import { addressBitLength } from '../../../src/core/ip/address.ts'
import { prefix } from '../../../src/core/ip/prefix.ts'
import { recordLimits } from '../../../src/core/records/record.ts'
import { RecordMap } from '../../../src/core/records/record-map.ts'
import { syncLimits } from '../../../src/core/vocabulary/sync-message.ts'
import {
  decodeAndVerifyEntry,
  decodeSyncMessage,
  encodeSyncMessage,
} from '../../../src/wire/codec.ts'
import { anyPrefix, anySignedEntry } from '../../core/arbitraries.ts'
import { makeClaim, makeRecord, parseAddressOrThrow, testNode } from '../../core/fixtures.ts'
import { fc } from '../../seed.ts'
import { anyRecordOrTombstoneByAuthor } from '../../wire/arbitraries.ts'

const self = testNode(1)

/** Writes the file and reads it back. */
function stored(contents: unknown): unknown {
  const file = { kind: 'own', owner: self.id } as const
  const unframed = decodeStateFile(Buffer.from(encodeStateFile({ ...file, contents })), file)
  assert.ok(unframed.ok)
  return unframed.contents
}

test('every body within its limits fits an envelope, a message and the state files', () => {
  fc.assert(
    fc.property(
      anyRecordOrTombstoneByAuthor(self.id),
      fc.nat(),
      fc.array(anyPrefix),
      (body, incarnation, announced) => {
        const entry = self.signer(body)
        assert.deepEqual(decodeAndVerifyEntry(entry.envelope), { ok: true, value: entry })
        const remainMs = body.kind === 'record' ? Number.POSITIVE_INFINITY : 1_000
        const carried = [{ entry, remainMs }]
        const message = { type: 'delta', carried, want: [], last: true } as const
        assert.deepEqual(decodeSyncMessage(encodeSyncMessage(message)), {
          ok: true,
          value: message,
        })
        assert.deepEqual(decodeCachedNodeEntries(stored(packCachedNodeEntries(carried))), carried)
        const extras = announced.slice(0, recordLimits.extras)
        const credentials = body.certificate
          ? { credentials: [body.certificate, body.certificate] }
          : {}
        const own = { entry, incarnation, announced: extras, gateways: [], ...credentials }
        assert.deepEqual(decodeOwnState(stored(packOwnState(own))), own)
      },
    ),
    { numRuns: 200 },
  )
})

test('the progress of a rotation and of staged settings survives a restart', () => {
  const awaited = [{ tag: 'q-3_Zx9A', id: self.id, name: 'n'.repeat(recordLimits.nameLength) }]
  const rotation = { keyId: '5d0e7a41c9b3f286', sharedKeyId: '', awaited }
  const base = { entry: undefined, incarnation: 1, announced: [], gateways: [] }
  const own = { ...base, rotation, inEffect: ['encrypt', 'isolate'] }
  assert.deepEqual(decodeOwnState(stored(packOwnState(own))), own)
})

test('others can read a record with everything at its limit', () => {
  const long = (count: number, from: number) =>
    Array.from({ length: count }, (_, index) =>
      prefix(
        6,
        (0x1111n << 112n) | (BigInt(from + index) << 16n) | (0x1111_2222n << 64n),
        addressBitLength(6),
      ),
    )
  const entry = self.signer(
    makeRecord(self, {
      name: 'n'.repeat(recordLimits.nameLength),
      software: 's'.repeat(recordLimits.nameLength),
      version: { incarnation: 2 ** 40, seqno: 2 ** 40 },
      nextHops: [
        parseAddressOrThrow('255.255.255.254'),
        parseAddressOrThrow('1111:1111:1111:1111:1111:1111:1111:1111'),
      ],
      addresses: Array.from(
        { length: recordLimits.addresses },
        () => '/ip6/1111:1111:1111:1111:1111:1111:1111:1111/tcp/65535',
      ),
      claims: [makeClaim('172.16.252.0/22'), makeClaim('1111:1111:1111:1111::/64')],
      extras: long(recordLimits.extras, 4_096),
      exclusions: long(recordLimits.exclusions, 8_192),
      witnessed: long(recordLimits.witnessed, 12_288).map((prefix) => ({
        prefix,
        holder: self.id,
      })),
      certificate: new Uint8Array(credentialLimits.bytes),
    }),
  )
  assert.deepEqual(decodeAndVerifyEntry(entry.envelope), { ok: true, value: entry })
})

test("a record set can always be stored and sent within its readers' limits", () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(anySignedEntry, fc.nat(100_000)), { maxLength: 40 }), (words) => {
      const set = new RecordMap(60_000)
      for (const [entry, remainMs] of words) {
        const isRecord = entry.body.kind === 'record'
        set.merge({ entry, remainMs: isRecord ? Number.POSITIVE_INFINITY : remainMs }, 0)
      }
      const all = set.allEntriesWithTtl(0)
      assert.deepEqual(decodeCachedNodeEntries(stored(packCachedNodeEntries(all))), all)
      const empty = new RecordMap(60_000)
      for (const summary of buildReplyToBucketDigests(empty, set.buckets)) {
        assert.ok(decodeSyncMessage(encodeSyncMessage(summary)).ok)
        assert.ok(summary.type === 'summary')
        for (const delta of buildReplyToSummary(set, summary, 0)) {
          const bytes = encodeSyncMessage(delta)
          assert.ok(bytes.length <= syncLimits.messageBytes)
          assert.deepEqual(decodeSyncMessage(bytes), { ok: true, value: delta })
        }
      }
    }),
    { numRuns: 100 },
  )
})

test('a list of known nodes at its limit is read whole, and a longer one as far as it fits, so that the agent starts', () => {
  const one = self.signer(makeRecord(self))
  const another = testNode(2).signer(makeRecord(testNode(2)))
  const item = { entry: one, remainMs: Number.POSITIVE_INFINITY }
  const full = Array.from({ length: maxCachedNodeEntries }, () => item)
  const beyond = [...full, { ...item, entry: another }]
  const packed = packCachedNodeEntries(full)
  assert.equal(decodeCachedNodeEntries(packed).length, maxCachedNodeEntries)
  assert.deepEqual(packCachedNodeEntries(beyond), packed)
  assert.equal(
    decodeCachedNodeEntries([...(packed as unknown[]), 'nonsense']).length,
    maxCachedNodeEntries,
  )
})
