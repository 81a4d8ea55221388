/** Tests that neighbours that compare end with equal sets, send only what differs, and send nothing too long. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  buildDigestMessage,
  buildReplyToBucketDigests,
  buildReplyToDigest,
  buildReplyToEntryRequest,
  buildReplyToSummary,
} from '../../../src/core/gossip/anti-entropy-messages.ts'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import { RecordMap } from '../../../src/core/records/record-map.ts'
import {
  type SignedEntryWithTtl,
  type SyncMessage,
  syncLimits,
} from '../../../src/core/vocabulary/sync-message.ts'
import { decodeSyncMessage, encodeSyncMessage } from '../../../src/wire/codec.ts'
import { fc } from '../../seed.ts'
import { anySignedEntry } from '../arbitraries.ts'
import { makeClaim, makeRecord, makeTombstone, testNode } from '../fixtures.ts'

const tombstoneMs = 60_000
const never = Number.POSITIVE_INFINITY

const carried = (entry: SignedEntry): SignedEntryWithTtl => ({
  entry,
  remainMs: entry.body.kind === 'record' ? never : tombstoneMs,
})

function setOf(entries: readonly SignedEntry[]): RecordMap {
  const set = new RecordMap(tombstoneMs)
  for (const entry of entries) set.merge(carried(entry), 0)
  return set
}

/** What one exchange sent. */
interface Exchange {
  readonly messages: SyncMessage[]
  readonly bytes: number[]
}

/** Runs one comparison, begun by `a`, and encodes and decodes every message. */
function compare(a: RecordMap, b: RecordMap): Exchange {
  const exchange: Exchange = { messages: [], bytes: [] }
  const pending: { to: RecordMap; from: RecordMap; message: SyncMessage }[] = []
  const send = (from: RecordMap, to: RecordMap, messages: readonly SyncMessage[]) => {
    for (const message of messages) pending.push({ to, from, message })
  }
  send(a, b, [buildDigestMessage(a)])
  for (let item = pending.shift(); item; item = pending.shift()) {
    const packed = encodeSyncMessage(item.message)
    const decoded = decodeSyncMessage(packed)
    assert.ok(decoded.ok, decoded.ok ? '' : `a message that does not decode: ${decoded.reason}`)
    exchange.messages.push(decoded.value)
    exchange.bytes.push(packed.length)
    assert.ok(exchange.messages.length < 1_000, 'an exchange without end')
    send(item.to, item.from, answersOf(item.to, decoded.value))
  }
  return exchange
}

function answersOf(set: RecordMap, message: SyncMessage): SyncMessage[] {
  switch (message.type) {
    case 'probe':
      return [buildReplyToDigest(set, message.root)]
    case 'match':
    case 'welcome':
    case 'agreed':
      return []
    case 'buckets':
      return buildReplyToBucketDigests(set, message.buckets)
    case 'summary':
      return buildReplyToSummary(set, message, 0)
    case 'delta':
      for (const item of message.carried) set.merge(item, 0)
      return message.want.length > 0 ? buildReplyToEntryRequest(set, message, 0) : []
    case 'clock':
    case 'trust':
    case 'papers':
    case 'nat':
    case 'path':
    case 'survey':
    case 'health':
    case 'want-pages':
    case 'pages':
      return []
  }
}

const hashesOf = ({ messages }: Exchange): string[] =>
  messages
    .flatMap((message) => (message.type === 'delta' ? message.carried : []))
    .map(({ entry }) => entry.hash)

const entries = fc.array(anySignedEntry, { maxLength: 25 })

describe('a comparison', () => {
  it('makes two sets equal, whichever side begins', () => {
    fc.assert(
      fc.property(entries, entries, (left, right) => {
        const a = setOf(left)
        const b = setOf(right)
        compare(a, b)
        assert.equal(a.root, b.root)
        assert.equal(a.root, setOf([...left, ...right]).root)
      }),
    )
  })

  it('between three nodes makes all of them equal', () => {
    fc.assert(
      fc.property(entries, entries, entries, (first, second, third) => {
        const a = setOf(first)
        const b = setOf(second)
        const c = setOf(third)
        compare(a, b)
        compare(b, c)
        compare(c, a)
        const { root } = setOf([...first, ...second, ...third])
        assert.deepEqual([a.root, c.root], [root, root])
      }),
      { numRuns: 40 },
    )
  })

  it('of equal sets is one question and one answer', () => {
    fc.assert(
      fc.property(entries, (both) => {
        const { messages } = compare(setOf(both), setOf([...both].reverse()))
        assert.deepEqual(
          messages.map(({ type }) => type),
          ['probe', 'match'],
        )
      }),
    )
  })

  it('sends nothing that the other side has, except fences', () => {
    fc.assert(
      fc.property(entries, entries, (left, right) => {
        const a = setOf(left)
        const b = setOf(right)
        const common = new Set(
          a
            .allEntriesWithTtl(0)
            .filter(({ entry }) => b.get(entry.body.origin)?.hash === entry.hash)
            .filter(({ entry }) => entry.body.kind === 'record')
            .map(({ entry }) => entry.hash),
        )
        for (const hash of hashesOf(compare(a, b))) assert.ok(!common.has(hash))
      }),
    )
  })

  it('brings an old fence whose tombstone was collected', () => {
    const node = testNode(1)
    const record = makeRecord(node, { claims: [makeClaim('172.16.4.0/22')] })
    const a = setOf([node.signer(makeTombstone(record))])
    a.removeExpiredTombstones(tombstoneMs)
    const b = setOf([])
    compare(b, a)
    assert.equal(b.root, a.root)
    assert.deepEqual([b.fenceCount, b.tombstoneCount], [1, 0])
  })
})

describe('a comparison in a cluster of 4096 nodes', () => {
  const everybody = Array.from({ length: 4_096 }, (_, index) => {
    const node = testNode(index + 1)
    return node.signer(makeRecord(node, { claims: [makeClaim('172.16.4.0/22')] }))
  })

  function assertBounded({ bytes, messages }: Exchange): void {
    const longest = Math.max(...bytes)
    assert.ok(longest <= syncLimits.messageBytes, `${longest} bytes in one message`)
    const deltas = messages.filter((message) => message.type === 'delta')
    // Messages are filled up to the limit.
    const carriedBytes = deltas
      .flatMap((delta) => delta.carried)
      .reduce((sum, { entry }) => sum + entry.envelope.length, 0)
    assert.ok(deltas.length <= 60 + (2 * carriedBytes) / syncLimits.targetBytes, `${deltas.length}`)
  }

  it('fills an empty set in messages of limited length', () => {
    const a = setOf([])
    const b = setOf(everybody)
    const exchange = compare(a, b)
    assert.equal(a.root, b.root)
    assertBounded(exchange)
    assert.equal(hashesOf(exchange).length, everybody.length)
  })

  it('fills the other side as well', () => {
    const a = setOf(everybody)
    const b = setOf([])
    const exchange = compare(a, b)
    assert.equal(a.root, b.root)
    assertBounded(exchange)
  })

  it('joins two halves that never met', () => {
    const a = setOf(everybody.slice(0, 2_048))
    const b = setOf(everybody.slice(2_048))
    const exchange = compare(a, b)
    assert.equal(a.root, b.root)
    assert.equal(a.size, 4_096)
    assertBounded(exchange)
  })

  it('never puts too many entries and requests into one message', () => {
    // These nearly fill one message, which then has no room for 590 ids.
    const a = setOf(everybody.slice(0, 590))
    const b = setOf(everybody.slice(590, 590 + 130))
    const exchange = compare(a, b)
    assert.equal(a.root, b.root)
    assertBounded(exchange)
  })

  it('sends one changed record, and a summary of its bucket alone', () => {
    const a = setOf(everybody)
    const b = setOf(everybody)
    const node = testNode(7)
    const changed = node.signer(makeRecord(node, { version: { incarnation: 1, seqno: 2 } }))
    a.merge(carried(changed), 0)
    for (const [one, other] of [
      [a, b],
      [b, setOf(everybody)],
    ] as const) {
      const exchange = compare(one, other)
      assert.equal(one.root, other.root)
      assert.deepEqual(hashesOf(exchange), [changed.hash])
      assert.ok(exchange.bytes.reduce((sum, size) => sum + size) < 12_000)
    }
  })
})
