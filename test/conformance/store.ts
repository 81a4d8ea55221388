/** The conformance suite that every implementation of `Store` must pass. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseAddress } from '../../src/core/ip/address.ts'
import { type Prefix, parsePrefix } from '../../src/core/ip/prefix.ts'
import { emptyPagedList, replaceAllLinesOfList } from '../../src/core/lists/pages.ts'
import type { NodeRecord, SignedEntry, Tombstone } from '../../src/core/records/record.ts'
import { createTombstoneFor } from '../../src/core/records/record.ts'
import type { OwnNodeState, StoredContainerLists } from '../../src/core/vocabulary/effect.ts'
import type { SignedEntryWithTtl } from '../../src/core/vocabulary/sync-message.ts'
import type { Store } from '../../src/ports/store.ts'
import { truncatedSha256 } from '../../src/wire/lists.ts'
import { createEntrySigner, type KeyPair, keyPairFromSeed } from '../../src/wire/signature.ts'

export interface StoreFixture {
  /** The store under test. */
  readonly store: Store
  /** Simulates a crash and reopens the store. */
  crashAndReopen(): Promise<Store>
  close(): Promise<void>
}

export const localNodeKeyPair: KeyPair = testKeyPair(1)

export function testKeyPair(index: number): KeyPair {
  return keyPairFromSeed(new Uint8Array(32).fill(index & 255).fill(index >> 8, 0, 1))
}

/** Registers the conformance tests. `open` must return an empty store for the node with `localNodeKeyPair`. */
export function testStoreConformance(name: string, open: () => Promise<StoreFixture>): void {
  const withFixture = (check: (bench: StoreFixture) => Promise<void>) => async () => {
    const bench = await open()
    try {
      await check(bench)
    } finally {
      await bench.close()
    }
  }

  describe(`store: ${name}`, () => {
    it(
      'returns an empty snapshot if nothing was stored',
      withFixture(async ({ store }) => {
        const { own, known } = await store.load()
        assert.deepEqual(own, { entry: undefined, incarnation: 0, announced: [], gateways: [] })
        assert.deepEqual(known, [])
      }),
    )

    it(
      'still has after a crash what it reported as durable',
      withFixture(async ({ store, crashAndReopen }) => {
        await store.persistOwnState(makeOwnNodeState(7))
        assert.deepEqual(
          await ownStateAfterCrash(crashAndReopen),
          comparableOwnState(makeOwnNodeState(7)),
        )
      }),
    )

    it(
      'keeps the lists of each node, and forgets those of a node that has none',
      withFixture(async ({ store, crashAndReopen }) => {
        const listsOf = (index: number, line: string): StoredContainerLists => ({
          node: testKeyPair(index).id,
          lists: [
            ['names', replaceAllLinesOfList(emptyPagedList, [line, 'größe 1'], truncatedSha256)],
          ],
        })
        for (const index of [2, 3]) await store.persistLists(listsOf(index, 'old line'))
        await store.persistLists(listsOf(2, 'new line'))
        await store.persistLists({ node: testKeyPair(3).id, lists: [] })
        const { lists } = await (await crashAndReopen()).load()
        assert.deepEqual(lists, [listsOf(2, 'new line')])
      }),
    )

    it(
      'keeps an own state without a record',
      withFixture(async ({ store, crashAndReopen }) => {
        const own: OwnNodeState = { entry: undefined, incarnation: 3, announced: [], gateways: [] }
        await store.persistOwnState(own)
        assert.deepEqual(await ownStateAfterCrash(crashAndReopen), comparableOwnState(own))
      }),
    )

    it(
      'keeps a tombstone as the own entry',
      withFixture(async ({ store, crashAndReopen }) => {
        const own: OwnNodeState = {
          entry: makeSignedTombstone(localNodeKeyPair),
          incarnation: 4,
          announced: [],
          gateways: [],
        }
        await store.persistOwnState(own)
        assert.deepEqual(await ownStateAfterCrash(crashAndReopen), comparableOwnState(own))
      }),
    )

    it(
      'ends with the newest of many own states written at once, and answers every writer',
      withFixture(async ({ store, crashAndReopen }) => {
        await Promise.all(
          Array.from({ length: 50 }, (_, index) => store.persistOwnState(makeOwnNodeState(index))),
        )
        assert.deepEqual(
          await ownStateAfterCrash(crashAndReopen),
          comparableOwnState(makeOwnNodeState(49)),
        )
      }),
    )

    it(
      'keeps the newest of several own states',
      withFixture(async ({ store, crashAndReopen }) => {
        for (let index = 0; index < 5; index += 1)
          await store.persistOwnState(makeOwnNodeState(index))
        assert.deepEqual(
          await ownStateAfterCrash(crashAndReopen),
          comparableOwnState(makeOwnNodeState(4)),
        )
      }),
    )

    it(
      'has the old or the new own state after a crash during a write, never another',
      withFixture(async ({ store, crashAndReopen }) => {
        await store.persistOwnState(makeOwnNodeState(1))
        const write = store.persistOwnState(makeOwnNodeState(2))
        const after = await crashAndReopen()
        await Promise.allSettled([write])
        const { incarnation } = (await after.load()).own
        assert.ok(incarnation === 1 || incarnation === 2, `incarnation ${incarnation}`)
      }),
    )

    it(
      'keeps known records, and tombstones with their remaining time, even an infinite one',
      withFixture(async ({ store }) => {
        await store.persistKnownEntries(knownEntries)
        assert.deepEqual(
          (await store.load()).known.map(comparableEntryWithTtl),
          knownEntries.map(comparableEntryWithTtl),
        )
      }),
    )

    it(
      'has one complete list of known entries after a crash',
      withFixture(async ({ store, crashAndReopen }) => {
        await store.persistKnownEntries(knownEntries)
        const write = store.persistKnownEntries(knownEntries.slice(0, 1))
        const after = await crashAndReopen()
        await Promise.allSettled([write])
        const { known } = await after.load()
        const completeLists = [[], knownEntries, knownEntries.slice(0, 1)]
        assert.ok(
          completeLists.some(
            (whole) => JSON.stringify(hashes(whole)) === JSON.stringify(hashes(known)),
          ),
        )
      }),
    )

    it(
      'keeps own state and known entries apart',
      withFixture(async ({ store, crashAndReopen }) => {
        await Promise.all([
          store.persistKnownEntries(knownEntries),
          store.persistOwnState(makeOwnNodeState(9)),
        ])
        assert.equal((await (await crashAndReopen()).load()).own.incarnation, 9)
      }),
    )
  })
}

const ownStateAfterCrash = async (crash: StoreFixture['crashAndReopen']): Promise<OwnNodeState> =>
  comparableOwnState((await (await crash()).load()).own)

const comparableOwnState = (own: OwnNodeState): OwnNodeState =>
  own.entry ? { ...own, entry: comparableEntry(own.entry) } : own

const comparableEntryWithTtl = ({ entry, remainMs }: SignedEntryWithTtl): SignedEntryWithTtl => ({
  entry: comparableEntry(entry),
  remainMs,
})

// Copies a signed entry for `deepEqual`. The codec attaches an extra property to bytes that it has decoded, and copying
// the bytes drops it.
const comparableEntry = (entry: SignedEntry): SignedEntry => ({
  ...entry,
  envelope: new Uint8Array(entry.envelope),
})

const hashes = (known: readonly SignedEntryWithTtl[]): string[] =>
  known.map(({ entry }) => entry.hash)

export function makeOwnNodeState(incarnation: number): OwnNodeState {
  const gateway = parseAddress('172.16.4.1')
  assert.ok(gateway)
  return {
    entry: makeSignedRecord(localNodeKeyPair, incarnation),
    incarnation,
    announced: [prefix('10.9.0.0/16'), prefix('fd00:9::/32')],
    gateways: [{ link: 'starling0', address: gateway, length: 22 }],
  }
}

export function makeSignedRecord(keys: KeyPair, incarnation: number): SignedEntry<NodeRecord> {
  const hop = parseAddress('10.0.1.70')
  const pool = { prefix: prefix('172.16.0.0/12'), subnetLength: 22 }
  return createEntrySigner(keys)({
    kind: 'record',
    origin: keys.id,
    cluster: 'test',
    version: { incarnation, seqno: 1 },
    name: `node-${incarnation}`,
    bootedAtMs: 1_700_000_000_000,
    nextHops: hop ? [hop] : [],
    addresses: ['/ip4/10.0.1.70/tcp/7946'],
    pools: [pool],
    claims: [
      {
        prefix: prefix('172.16.4.0/22'),
        fence: 0,
        state: 'confirmed',
        used: false,
        confirmedAtMs: 1_700_000_000_600,
      },
    ],
    extras: [],
    exclusions: [],
    witnessed: [],
    observed: [],
    kept: [],
    awarded: [],
    draining: false,
    software: 'starling/test',
    lists: [],
  })
}

function makeSignedTombstone(keys: KeyPair): SignedEntry<Tombstone> {
  return createEntrySigner(keys)(
    createTombstoneFor(makeSignedRecord(keys, 5), { reason: 'left', author: keys.id }),
  )
}

const knownEntries: readonly SignedEntryWithTtl[] = [
  { entry: makeSignedRecord(testKeyPair(2), 1), remainMs: Number.POSITIVE_INFINITY },
  { entry: makeSignedTombstone(testKeyPair(3)), remainMs: 86_400_000 },
  { entry: makeSignedTombstone(testKeyPair(4)), remainMs: 0 },
]

function prefix(text: string): Prefix {
  const parsed = parsePrefix(text)
  assert.ok(parsed, text)
  return parsed
}
