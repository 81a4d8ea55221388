/** Test fixtures with simple defaults: nodes, subnet claims, and node records with or without a signature. */

import assert from 'node:assert/strict'
import { type Address, parseAddress } from '../../src/core/ip/address.ts'
import type { Pool } from '../../src/core/ip/pool.ts'
import { type Prefix, parsePrefix } from '../../src/core/ip/prefix.ts'
import {
  emptyPagedList,
  keyOfLine,
  replaceAllLinesOfList,
  splitPageIntoLines,
} from '../../src/core/lists/pages.ts'
import type {
  ContainerListHeader,
  NodeId,
  NodeRecord,
  RecordOrTombstone,
  SignedEntry,
  SubnetClaim,
  Tombstone,
} from '../../src/core/records/record.ts'
import { createTombstoneFor as endOf } from '../../src/core/records/record.ts'
import { type CoreConfig, defaultLimits, defaultTiming } from '../../src/core/vocabulary/config.ts'
import { defaultNoteFormatter } from '../../src/messages/catalogue.ts'
import { createHealthReportCodec } from '../../src/wire/health.ts'
import { truncatedSha256 } from '../../src/wire/lists.ts'
import { createEntrySigner, type KeyPair, keyPairFromSeed } from '../../src/wire/signature.ts'

export const testClusterName = 'specimens'

export function parsePrefixOrThrow(text: string): Prefix {
  const parsed = parsePrefix(text)
  assert.ok(parsed, `${text} is no prefix`)
  return parsed
}

export function parseAddressOrThrow(text: string): Address {
  const parsed = parseAddress(text)
  assert.ok(parsed, `${text} is no address`)
  return parsed
}

export const makePool = (text: string, subnetLength: number): Pool => ({
  prefix: parsePrefixOrThrow(text),
  subnetLength,
})

export const defaultPool = makePool('172.16.0.0/12', 22)

/** A test node. Its keys and its 10.0.x.y address are derived deterministically from its number. */
export interface NodeFixture {
  readonly keys: KeyPair
  readonly id: NodeId
  readonly name: string
  readonly nextHop: Address
  signer<B extends RecordOrTombstone>(body: B): SignedEntry<B>
}

const fixtures = new Map<number, NodeFixture>()

export function testNode(number: number): NodeFixture {
  const known = fixtures.get(number)
  if (known) return known
  const seed = new Uint8Array(32)
  new DataView(seed.buffer).setUint32(0, number)
  const keys = keyPairFromSeed(seed)
  const fixture: NodeFixture = {
    keys,
    id: keys.id,
    name: `node-${number}`,
    nextHop: parseAddressOrThrow(`10.0.${(number >>> 8) + 1}.${number & 255}`),
    signer: createEntrySigner(keys),
  }
  fixtures.set(number, fixture)
  return fixture
}

/** Returns nodes 1 to `count`, sorted by id. */
export const nodesInIdOrder = (count: number): NodeFixture[] =>
  Array.from({ length: count }, (_, index) => testNode(index + 1)).sort((a, b) =>
    a.id < b.id ? -1 : 1,
  )

export const makeCoreConfig = (node: NodeFixture): CoreConfig => ({
  self: node.id,
  name: node.name,
  cluster: testClusterName,
  software: 'test',
  signEntry: node.signer,
  hash: truncatedSha256,
  healthCodec: createHealthReportCodec(node.keys, defaultNoteFormatter),
  wallOffsetMs: 1_700_000_000_000,
  pools: [defaultPool],
  accept: ['172.16.0.0/12', '10.0.0.0/8', '192.168.0.0/16', 'fd00::/8'].map(parsePrefixOrThrow),
  announce: [],
  reserve: [],
  bootId: 'boot',
  bridge: 'starling0',
  metric: { 4: 0, 6: 1024 },
  port: 7946,
  hasSeeds: false,
  timing: defaultTiming,
  limits: defaultLimits,
})

export const makeClaim = (prefix: string, overrides: Partial<SubnetClaim> = {}): SubnetClaim => ({
  prefix: parsePrefixOrThrow(prefix),
  fence: 0,
  state: 'confirmed',
  used: false,
  confirmedAtMs: overrides.state === 'tentative' ? 0 : 1_600_000_000_000,
  ...overrides,
})

export const makeRecord = (node: NodeFixture, overrides: Partial<NodeRecord> = {}): NodeRecord => ({
  kind: 'record',
  origin: node.id,
  cluster: testClusterName,
  version: { incarnation: 1, seqno: 1 },
  name: node.name,
  bootedAtMs: 1_600_000_000_500,
  nextHops: [node.nextHop],
  addresses: [`/ip4/${node.nextHop.text}/tcp/7946`],
  pools: [defaultPool],
  claims: [],
  extras: [],
  exclusions: [],
  witnessed: [],
  observed: [],
  kept: [],
  awarded: [],
  draining: false,
  software: 'test',
  lists: [],
  ...overrides,
})

/** Describes a list whose lines all travel in the record. `previous` has the lines that the receiver knows. */
export function makeListHeader(name: string, text: string, previous = ''): ContainerListHeader {
  const { root } = replaceAllLinesOfList(emptyPagedList, splitPageIntoLines(text), truncatedSha256)
  return {
    name,
    root,
    added: text,
    removed: splitPageIntoLines(previous).map(keyOfLine).join('\n'),
  }
}

/**
 * Returns a tombstone for `record`. It says that `author` evicted the node or, without `author`, that the node left by
 * itself.
 */
export const makeTombstone = (record: NodeRecord, author?: NodeId): Tombstone =>
  endOf(findNodeFixture(record.origin).signer(record), {
    reason: author ? 'evicted' : 'left',
    author: author ?? record.origin,
  })

/** Looks up a fixture that `testNode` has already created, by node id. */
export function findNodeFixture(id: NodeId): NodeFixture {
  const found = [...fixtures.values()].find((known) => known.id === id)
  if (!found) throw new Error(`no specimen ${id}`)
  return found
}
