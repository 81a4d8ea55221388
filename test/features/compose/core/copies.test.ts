/** Tests which copies of a service with data its name leads to. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type Copy,
  standingOfNewCopy,
  supersededAmong,
} from '../../../../src/features/compose/core/copies.ts'

const now = 1_800_000_000
const start = (node: string, others: readonly Copy[], at = now): Copy => ({
  node,
  state: 'running',
  hasData: true,
  ...standingOfNewCopy(others, at),
})
const dead = (copy: Copy): Copy => ({ ...copy, state: 'host-down' })
const superseded = (...copies: Copy[]) => supersededAmong(copies).map(({ node }) => node)

test('a copy that was started beside a running one serves with it', () => {
  const a = start('a', [])
  assert.deepEqual(superseded(a, start('b', [a])), [])
})

test("a copy that was started for a dead host's replaces it, whatever the clocks say", () => {
  const a = start('a', [])
  for (const at of [now - 3_600, now, now + 1])
    assert.deepEqual(superseded(a, start('b', [dead(a)], at)), ['a'])
})

test('a copy that was started for a stopped one replaces it, even if that runs again', () => {
  const a = start('a', [])
  assert.deepEqual(superseded(a, start('b', [{ ...a, state: 'stopped' }])), ['a'])
})

test('of two copies without a rank, a running one serves', () => {
  const copy = { hasData: true, rank: 0, isJoint: false }
  const a = { ...copy, node: 'a', state: 'stopped' }
  assert.deepEqual(superseded(a, { ...copy, node: 'b', state: 'healthy' }), ['a'])
})

test('a new copy also replaces the copies of a forgotten host, and those that served with them', () => {
  const a = start('a', [])
  assert.deepEqual(superseded(a, start('b', [a]), start('c', [], now + 60)), ['a', 'b'])
})

test('of two copies that did not know of each other, all hosts choose the same', () => {
  const a = start('a', [])
  const b = start('b', [])
  assert.deepEqual([superseded(a, b), superseded(b, a)], [['b'], ['b']])
})

test('services without data are never superseded', () => {
  assert.deepEqual(
    superseded(...['a', 'b'].map((at) => ({ ...start(at, []), hasData: false }))),
    [],
  )
})
