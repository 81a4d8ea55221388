/** Tests which notifications count as older than our own writes. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LogOfOwnRouteWrites } from '../../../src/adapters/netlink/log-of-own-route-writes.ts'
import type { KernelRoute, RouteChangeResult } from '../../../src/core/kernel/route.ts'
import { makeSingleAddressRouteKeys, parsePrefixOrThrow } from './host.ts'

const key = { prefix: parsePrefixOrThrow('172.16.4.0/22'), metric: 0 }
const target = { type: 'unreachable' } as const
const owned: KernelRoute = { ...key, target, owned: true }
const alien: KernelRoute = { ...key, target, owned: false }

function written(
  firstSeq: number,
  type: 'add' | 'remove',
  outcome: RouteChangeResult['outcome'] = 'done',
) {
  const change = type === 'add' ? ({ type, key, target } as const) : ({ type, key } as const)
  return { firstSeq, results: [{ change, outcome }] }
}

test('a successful add makes everything before it old, and nothing after it', () => {
  const ledger = new LogOfOwnRouteWrites()
  ledger.record(written(5, 'add'))
  assert.equal(ledger.supersedes(owned, 4), true)
  assert.equal(ledger.supersedes(alien, 4), true)
  assert.equal(ledger.supersedes(owned, 5), false)
})

test('a successful removal makes only owned routes old', () => {
  const ledger = new LogOfOwnRouteWrites()
  ledger.record(written(5, 'remove'))
  assert.equal(ledger.supersedes(owned, 4), true)
  assert.equal(ledger.supersedes(alien, 4), false)
})

test('a failed write, or one to another key, makes nothing old', () => {
  const ledger = new LogOfOwnRouteWrites()
  ledger.record(written(5, 'add', 'exists'))
  assert.equal(ledger.supersedes(owned, 4), false)
  ledger.record(written(6, 'add'))
  assert.equal(ledger.supersedes({ ...owned, metric: 7 }, 4), false)
})

test('writes that the monitor has seen are forgotten', () => {
  const ledger = new LogOfOwnRouteWrites()
  ledger.record(written(5, 'add'))
  ledger.acknowledgeUpTo(4)
  assert.equal(ledger.unacknowledgedCount, 1)
  ledger.acknowledgeUpTo(5)
  assert.equal(ledger.unacknowledgedCount, 0)
})

test('sequence numbers wrap', () => {
  const ledger = new LogOfOwnRouteWrites()
  ledger.record(written(0xffffffff, 'remove'))
  ledger.record(written(0, 'add'))
  assert.equal(ledger.supersedes(owned, 0xfffffffe), true)
  ledger.acknowledgeUpTo(0xffffffff)
  assert.equal(ledger.unacknowledgedCount, 1)
  assert.equal(ledger.supersedes(alien, 0xffffffff), true)
})

test('writes forgotten too early cannot be judged until the monitor has passed them', () => {
  const ledger = new LogOfOwnRouteWrites()
  const results = makeSingleAddressRouteKeys(65_000).map(
    (one): RouteChangeResult => ({
      change: { type: 'remove', key: one },
      outcome: 'done',
    }),
  )
  ledger.record({ firstSeq: 1, results })
  assert.equal(ledger.hasAllWritesSince(0), true)
  ledger.record({ firstSeq: 65_001, results })
  assert.equal(ledger.unacknowledgedCount, 65_000)
  assert.equal(ledger.hasAllWritesSince(0), false)
  assert.equal(ledger.hasAllWritesSince(65_000), true)
  ledger.invalidate()
  assert.equal(ledger.hasAllWritesSince(65_000), false)
  ledger.acknowledgeUpTo(130_000)
  assert.equal(ledger.hasAllWritesSince(130_000), true)
})
