/** Tests which clock is believed when clocks differ. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { PeerClockOffsets } from '../../../src/core/gossip/peer-clock-offsets.ts'
import { TestCluster } from '../agent/harness.ts'
import { makeRecord, testNode } from '../fixtures.ts'

const year = 31_536_000_000

function clocksOf(...ahead: number[]): PeerClockOffsets {
  const clocks = new PeerClockOffsets()
  for (const [index, each] of ahead.entries()) {
    const { id } = testNode(index)
    // This is the answer to a question.
    if (clocks.recordOffset(id, each, 0)) clocks.recordOffset(id, each, 0)
  }
  return clocks
}

const odd = (clocks: PeerClockOffsets, count: number): number[] =>
  Array.from({ length: count }, (_, index) => clocks.aheadMs(testNode(index).id))

describe('clocks', () => {
  it('that differ by seconds are all believed', () => {
    const clocks = clocksOf(4_900, -4_900, 100)
    assert.equal(clocks.ownAheadMs, 0)
    assert.deepEqual(odd(clocks, 3), [0, 0, 0])
  })

  it("of one peer that is far off are the peer's fault, ahead or behind", () => {
    assert.deepEqual(odd(clocksOf(10, -year, -10), 3), [0, -year, 0])
    assert.deepEqual(odd(clocksOf(10, year, -10), 3), [0, year, 0])
  })

  it("that most peers contradict are the node's own fault, and no peer's", () => {
    const clocks = clocksOf(year, year + 20, year - 20)
    assert.equal(clocks.ownAheadMs, 20 - year)
    assert.deepEqual(odd(clocks, 3), [0, 0, 0])
  })

  it("of two hosts that differ are the other one's fault, for both", () => {
    const clocks = clocksOf(year)
    assert.equal(clocks.ownAheadMs, 0)
    assert.deepEqual(odd(clocks, 1), [year])
  })

  it('are right if a first message was late, and nobody is suspected meanwhile', () => {
    const clocks = new PeerClockOffsets()
    const { id } = testNode(0)
    assert.equal(clocks.recordOffset(id, -6_000, 0), true)
    assert.deepEqual([clocks.aheadMs(id), clocks.ownAheadMs], [0, 0])
    assert.equal(clocks.recordOffset(id, -20, 0), false)
    assert.equal(clocks.aheadMs(id), 0)
    clocks.handleDisconnect(id)
    assert.equal(clocks.recordOffset(id, -6_000, 0), true, 'another connection begins anew')
  })

  it('are sent to nodes that ask, but not to the answer to an answer', () => {
    const clocks = clocksOf(10)
    const answers = [0, 20, 4_000, 5_000, 5_020].map((now) =>
      clocks.recordOffset(testNode(0).id, 10, now),
    )
    assert.deepEqual(answers, [true, false, false, true, false])
  })

  it('of two that heard each other late are compared once more, and both are content', () => {
    const one = new PeerClockOffsets()
    const other = new PeerClockOffsets()
    const { id } = testNode(0)
    assert.deepEqual(
      [one.recordOffset(id, -7_000, 0), other.recordOffset(id, -8_000, 0)],
      [true, true],
    )
    assert.deepEqual([one.recordOffset(id, -30, 0), other.recordOffset(id, -30, 0)], [false, false])
  })

  it('of a peer that is gone no longer count', () => {
    const clocks = clocksOf(year, year)
    clocks.handleDisconnect(testNode(0).id)
    clocks.handleDisconnect(testNode(1).id)
    assert.equal(clocks.ownAheadMs, 0)
  })
})

it('a host asks again for a clock that seems behind, because two messages may have been late', () => {
  const a = testNode(0)
  const b = testNode(1)
  const cluster = new TestCluster()
  const host = cluster.startHost(a)
  const receiveClock = (lateMs: number) => {
    const wallMs = 1_700_000_000_000 + cluster.now - lateMs
    host.push({ type: 'sync-received', peer: b.id, message: { type: 'clock', wallMs } })
    cluster.settle()
  }
  const questionsIn = (ms: number) => {
    const sent = () =>
      host.effectsOfType('send').filter(({ message }) => message.type === 'clock').length
    const before = sent()
    cluster.advance(ms)
    return sent() - before
  }
  host
    .push({ type: 'peer-connected', peer: b.id, address: '10.0.0.2' })
    .receive(b.signer(makeRecord(b)))
  receiveClock(20_000)
  receiveClock(20_000)
  assert.equal(host.problems('clock-skew').length, 1)
  assert.ok(questionsIn(10_000) > 0)
  receiveClock(0)
  assert.deepEqual(host.problems('clock-skew'), [])
  assert.equal(questionsIn(30_000), 0)
})

it('a late reading is checked again if it causes a report, although it is within the limit of the own clock', () => {
  const ids = [1, 2, 3, 4].map((n) => testNode(n).id)
  for (const readings of [
    [-4_950, 100, 100, 100],
    [-4_950, -4_950, -4_950, 100],
  ]) {
    const clocks = new PeerClockOffsets()
    for (const [at, id] of ids.entries()) clocks.recordOffset(id, readings[at] ?? 0, 0)
    assert.ok(ids.some((id) => clocks.aheadMs(id) !== 0))
    assert.deepEqual(
      ids.map((id) => clocks.seemsBehind(id)),
      readings.map((aheadMs) => aheadMs < 0),
    )
  }
})
