/**
 * The replicated state is a join-semilattice: the same entries give the same set, whatever their order, path and
 * repetition.
 */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Prefix } from '../../../src/core/ip/prefix.ts'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import type { RecordChange } from '../../../src/core/records/record-map.ts'
import { RecordMap, supersedes } from '../../../src/core/records/record-map.ts'
import type { SignedEntryWithTtl } from '../../../src/core/vocabulary/sync-message.ts'
import { syncLimits } from '../../../src/core/vocabulary/sync-message.ts'
import { countExecutedBasicBlocks } from '../../count-basic-blocks.ts'
import { fc } from '../../seed.ts'
import { anyOverlappingSubnet, anySignedEntry } from '../arbitraries.ts'
import { makeClaim, makeRecord, makeTombstone, parsePrefixOrThrow, testNode } from '../fixtures.ts'

const tombstoneMs = 60_000
const never = Number.POSITIVE_INFINITY

const carried = (entry: SignedEntry, remainMs = tombstoneMs): SignedEntryWithTtl => ({
  entry,
  remainMs: entry.body.kind === 'record' ? never : remainMs,
})

function setOf(entries: readonly SignedEntry[]): RecordMap {
  const set = new RecordMap(tombstoneMs)
  for (const entry of entries) set.merge(carried(entry), 0)
  return set
}

/** Two sets are equal if all of this is. */
const stateOf = (set: RecordMap) => ({
  root: set.root,
  buckets: set.buckets,
  size: set.size,
  tombstones: set.tombstoneCount,
  fences: set.fenceCount,
  records: set.records(),
  stamps: allBuckets
    .flatMap((bucket) => set.versionStampsIn(bucket))
    .sort((a, b) => (a.id < b.id ? -1 : 1)),
})

const allBuckets = Array.from({ length: syncLimits.buckets }, (_, index) => index)

const entries = fc.array(anySignedEntry, { maxLength: 20 })

describe('a record set', () => {
  it('is the same for any order and repetition of its entries', () => {
    const disorder = entries.chain((once) =>
      fc.tuple(
        fc.constant(once),
        fc.shuffledSubarray([...once, ...once], {
          minLength: once.length * 2,
          maxLength: once.length * 2,
        }),
      ),
    )
    fc.assert(
      fc.property(disorder, ([once, disordered]) => {
        assert.deepEqual(stateOf(setOf(disordered)), stateOf(setOf(once)))
      }),
    )
  })

  it('is the same whichever sets were merged first', () => {
    fc.assert(
      fc.property(entries, entries, entries, (a, b, c) => {
        const join = (left: RecordMap, right: RecordMap): RecordMap => {
          for (const item of right.allEntriesWithTtl(0)) left.merge(item, 0)
          return left
        }
        const leftFirst = join(join(setOf(a), setOf(b)), setOf(c))
        const rightFirst = join(setOf(a), join(setOf(b), setOf(c)))
        const turned = join(join(setOf(c), setOf(b)), setOf(a))
        assert.deepEqual(stateOf(rightFirst), stateOf(leftFirst))
        assert.deepEqual(stateOf(turned), stateOf(leftFirst))
        const root = leftFirst.root
        assert.equal(join(leftFirst, leftFirst).root, root)
      }),
    )
  })

  it('has the digest of a new set with the same contents', () => {
    fc.assert(
      fc.property(entries, (merged) => {
        const grown = setOf(merged)
        const fresh = new RecordMap(tombstoneMs)
        for (const item of grown.allEntriesWithTtl(0)) fresh.merge(item, 0)
        assert.equal(fresh.root, grown.root)
        assert.deepEqual(fresh.buckets, grown.buckets)
      }),
    )
  })

  it('calls exactly those entries news that changed it', () => {
    fc.assert(
      fc.property(entries, anySignedEntry, (merged, next) => {
        const set = setOf(merged)
        const before = set.root
        const { isNew, hasFreedPrefixes } = set.merge(carried(next), 0)
        assert.equal(set.root !== before, isNew || hasFreedPrefixes)
        assert.deepEqual(set.merge(carried(next), 0).isNew, false)
      }),
    )
  })

  it('holds one entry per origin and one fence per prefix, however many arrived', () => {
    fc.assert(
      fc.property(fc.array(anySignedEntry, { minLength: 30, maxLength: 60 }), (merged) => {
        const set = setOf(merged)
        const origins = new Set(merged.map(({ body }) => body.origin))
        const fenced = new Set(
          merged.flatMap(({ body }) =>
            body.kind === 'tombstone' ? body.fences.map(({ prefix }) => prefix.text) : [],
          ),
        )
        assert.equal(set.size + set.tombstoneCount, origins.size)
        assert.equal(set.fenceCount, fenced.size)
        assert.ok(set.allEntriesWithTtl(0).length <= origins.size + fenced.size)
      }),
      { numRuns: 30 },
    )
  })

  it('has the highest fence for exactly each prefix', () => {
    fc.assert(
      fc.property(entries, anyOverlappingSubnet, (merged, asked) => {
        let highest = 0
        for (const { body } of merged) {
          if (body.kind !== 'tombstone') continue
          for (const { prefix, fence } of body.fences) {
            if (prefix.text === asked.text) highest = Math.max(highest, fence)
          }
        }
        assert.equal(setOf(merged).fenceOf(asked), highest)
      }),
    )
  })
})

describe('the order of two entries of one origin', () => {
  it('is total', () => {
    const two = anySignedEntry.chain((a) =>
      fc.tuple(
        fc.constant(a),
        anySignedEntry.filter((b) => b.body.origin === a.body.origin),
      ),
    )
    fc.assert(
      fc.property(two, ([a, b]) => {
        assert.equal(supersedes(a, b) && supersedes(b, a), false)
        assert.equal(supersedes(a, b) || supersedes(b, a), a.hash !== b.hash)
      }),
      { numRuns: 30 },
    )
  })

  const node = testNode(1)
  const at = (incarnation: number, seqno: number, name = 'a') =>
    node.signer(makeRecord(node, { name, version: { incarnation, seqno } }))

  it('compares the incarnation before the seqno', () => {
    assert.ok(supersedes(at(2, 1), at(1, 9)))
    assert.ok(supersedes(at(2, 2), at(2, 1)))
  })

  it('puts a tombstone before a record of the same version', () => {
    const record = makeRecord(node)
    const tombstone = testNode(2).signer(makeTombstone(record, testNode(2).id))
    assert.ok(supersedes(tombstone, node.signer(record)))
    assert.ok(!supersedes(node.signer(record), tombstone))
  })

  it('distinguishes two entries of one version by the lower hash, and reports them', () => {
    const [low, high] = [at(1, 1, 'a'), at(1, 1, 'b')].sort((a, b) => (a.hash < b.hash ? -1 : 1))
    assert.ok(low && high)
    for (const order of [
      [low, high],
      [high, low],
    ]) {
      const set = new RecordMap(tombstoneMs)
      const merges = order.map((entry) => set.merge(carried(entry), 0))
      assert.deepEqual(
        merges.map(({ isFromClone }) => isFromClone),
        [false, true],
      )
      assert.equal(set.get(node.id)?.hash, low.hash)
    }
  })
})

describe('a tombstone', () => {
  const node = testNode(1)
  const record = makeRecord(node, { claims: [makeClaim('172.16.4.0/22')] })
  const left = node.signer(makeTombstone(record))

  it('is forgotten after its remaining time, but its fence stays', () => {
    const set = setOf([node.signer(record)])
    set.merge(carried(left, 1_000), 500)
    assert.deepEqual([set.size, set.tombstoneCount, set.fenceCount], [0, 1, 1])
    assert.equal(set.nextExpiry(), 1_500)
    set.removeExpiredTombstones(1_499)
    assert.equal(set.tombstoneCount, 1)
    set.removeExpiredTombstones(1_500)
    assert.deepEqual([set.size, set.tombstoneCount, set.fenceCount], [0, 0, 1])
    assert.equal(set.nextExpiry(), never)
    assert.equal(set.fenceOf(parsePrefixOrThrow('172.16.4.0/22')), 1)
  })

  it('is kept no longer than this node keeps its own', () => {
    const set = new RecordMap(tombstoneMs)
    set.merge(carried(left, tombstoneMs * 10), 0)
    assert.equal(set.nextExpiry(), tombstoneMs)
  })

  it('travels with its remaining time', () => {
    const set = new RecordMap(tombstoneMs)
    set.merge(carried(left, 1_000), 0)
    assert.equal(set.entryWithTtl(node.id, 400)?.remainMs, 600)
    assert.equal(set.entryWithTtl('172.16.4.0/22', 400)?.remainMs, 600)
    set.removeExpiredTombstones(1_000)
    assert.equal(set.entryWithTtl(node.id, 1_000), undefined)
    assert.equal(set.entryWithTtl('172.16.4.0/22', 1_000)?.remainMs, 0)
  })

  it('that is over elsewhere brings its fences and ends nobody', () => {
    const newer = node.signer({ ...record, version: { incarnation: 2, seqno: 1 } })
    const changes: RecordChange[] = []
    const set = new RecordMap(tombstoneMs, undefined, (change) => changes.push(change))
    set.merge(carried(newer), 0)
    const { isNew, hasFreedPrefixes } = set.merge(carried(left, 0), 0)
    assert.deepEqual([isNew, hasFreedPrefixes], [false, true])
    assert.deepEqual(
      changes.at(-1)?.fences.map(({ text }) => text),
      ['172.16.4.0/22'],
    )
    assert.equal(set.record(node.id)?.version.incarnation, 2)
  })

  it('is replaced by a record with a later incarnation, and then needs no collecting', () => {
    const set = setOf([left, node.signer({ ...record, version: { incarnation: 2, seqno: 1 } })])
    assert.equal(set.nextExpiry(), never)
    set.removeExpiredTombstones(never)
    assert.equal(set.size, 1)
  })

  it('leaves the same digest wherever it was collected', () => {
    fc.assert(
      fc.property(entries, (merged) => {
        const one = setOf(merged)
        const other = setOf([...merged].reverse())
        one.removeExpiredTombstones(tombstoneMs)
        other.removeExpiredTombstones(tombstoneMs)
        assert.deepEqual(stateOf(one), stateOf(other))
        assert.equal(one.tombstoneCount, 0)
      }),
    )
  })
})

describe('a record set of 4096 nodes', () => {
  it('accepts one changed record in a small part of the steps that it took to fill', () => {
    const full = Array.from({ length: 4096 }, (_, index) => testNode(index + 1)).map((node) =>
      entryOf(node.id, 1),
    )
    const set = new RecordMap(tombstoneMs)
    const fill = countExecutedBasicBlocks(() => {
      for (const entry of full) set.merge(carried(entry), 0)
    })
    const changes = Array.from({ length: 50 }, (_, index) => entryOf(testNode(1).id, index + 2))
    const change = countExecutedBasicBlocks(() => {
      for (const entry of changes) set.merge(carried(entry), 0)
    })
    assert.equal(set.size, 4096)
    // One change must cost less than a fiftieth of filling the set. It should cost a four-thousandth.
    assert.ok(change < fill, `${change} steps for 50 changes, ${fill} steps for 4096 records`)
  })

  /** Signing would cost more than what is measured. */
  function entryOf(origin: SignedEntry['body']['origin'], seqno: number): SignedEntry {
    const body = { ...makeRecord(testNode(1)), origin, version: { incarnation: 1, seqno } }
    const hash = (seqno * 2 ** 20 + origin.charCodeAt(20)).toString(16).padStart(64, '7')
    return { body, envelope: new Uint8Array(), hash }
  }
})

describe('a set of the maximum size', () => {
  const limits = { nodes: 2, tombstones: 2, isPoolSubnet: ({ length }: Prefix) => length === 22 }
  const ended = (number: number, prefix: string, fence = 0) => {
    const node = testNode(number)
    return node.signer(makeTombstone(makeRecord(node, { claims: [makeClaim(prefix, { fence })] })))
  }

  it('has no room for more, and room again when one is gone', () => {
    const set = new RecordMap(tombstoneMs, limits)
    assert.ok(set.hasRoom('record') && set.hasRoom('tombstone'))
    for (const number of [1, 2])
      set.merge(carried(testNode(number).signer(makeRecord(testNode(number)))), 0)
    assert.ok(!set.hasRoom('record'))
    assert.ok(
      set.shouldRequest(testNode(1).id) &&
        set.shouldRequest('172.16.0.0/22') &&
        !set.shouldRequest(testNode(3).id),
    )
    set.forget(testNode(1).id)
    assert.ok(set.hasRoom('record') && set.shouldRequest(testNode(3).id))
  })

  it('replaces the oldest tombstones, and keeps the fences', () => {
    const set = new RecordMap(tombstoneMs, limits)
    for (const [index, number] of [1, 2, 3].entries()) {
      set.merge(carried(ended(number, '172.16.0.0/22', index), 1_000 + index), 0)
    }
    assert.deepEqual([set.tombstoneCount, set.fenceCount], [2, 1])
    assert.equal(set.get(testNode(1).id), undefined)
    assert.equal(set.fenceOf(parsePrefixOrThrow('172.16.0.0/22')), 3)
    assert.deepEqual(
      set.root,
      setOf([ended(2, '172.16.0.0/22', 1), ended(3, '172.16.0.0/22', 2)]).root,
    )
  })

  it('gives up fences of foreign prefixes in favour of those in its own pools', () => {
    const set = new RecordMap(tombstoneMs, limits)
    for (const [number, prefix] of [
      [1, '10.0.0.0/8'],
      [2, '172.16.0.0/22'],
      [3, '11.0.0.0/8'],
    ] as const) {
      set.merge(carried(ended(number, prefix), 0), 0)
    }
    assert.deepEqual([set.fenceCount, set.fenceOf(parsePrefixOrThrow('11.0.0.0/8'))], [2, 0])
    set.merge(carried(ended(4, '172.16.4.0/22'), 0), 0)
    assert.equal(set.fenceCount, 2)
    assert.equal(set.fenceOf(parsePrefixOrThrow('172.16.0.0/22')), 1)
    assert.equal(set.fenceOf(parsePrefixOrThrow('172.16.4.0/22')), 1)
    assert.equal(set.fenceOf(parsePrefixOrThrow('10.0.0.0/8')), 0)
    set.merge(carried(ended(5, '172.16.8.0/22'), 0), 0)
    assert.equal(set.fenceCount, 2)
  })
})
