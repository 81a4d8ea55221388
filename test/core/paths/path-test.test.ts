/** Tests how much one test of a path asks of an agent that is slow or not ready. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { PathCandidate } from '../../../src/core/paths/candidates.ts'
import { PathTest, type TestRequestOutcome } from '../../../src/core/paths/path-test.ts'
import type { PathToPeer } from '../../../src/core/paths/path-to-peer.ts'
import type { ProbeReadiness } from '../../../src/core/paths/probe.ts'

interface Other {
  readonly asking?: TestRequestOutcome
  /** Its reply to a question at that time, if any. */
  readonly reply?: (now: number) => ProbeReadiness
  /** From when on probes return. */
  readonly echoesAt?: number
}

function run({ asking = 'requested', reply, echoesAt = Number.POSITIVE_INFINITY }: Other) {
  let now = 0
  const asked: number[] = []
  const probed: number[] = []
  const plan = {
    path: { mtu: 1_500 } as PathToPeer,
    candidate: { mtu: 1_500 } as PathCandidate,
    purpose: 'check',
  } as const
  const test = new PathTest(
    1,
    plan,
    {
      readinessToProbe: () => 'ready',
      sendProbes: () => probed.push(now),
      requestJointTest: () => {
        asked.push(now)
        return asking
      },
    },
    now,
  )
  while (!test.result) {
    now = test.dueAt
    test.advance(now)
    if (now >= echoesAt && probed.at(-1) === now)
      test.handleProbeReply({ test: 1, size: 1_500, rttMs: 1 })
    if (reply && asked.at(-1) === now) test.handlePeerReadiness(reply(now), now)
  }
  return { result: test.result, endedAt: now, asked }
}

describe('a test of a path', () => {
  it('asks an agent that does not answer ever more seldom, and concludes nothing', () => {
    const { result, asked } = run({})
    assert.equal(result, 'unknown')
    assert.deepEqual(asked, [300, 500, 700, 1_100, 1_900, 3_500, 5_100])
  })

  it('waits 6 s for an agent that is not ready, with few questions', () => {
    const { result, endedAt, asked } = run({ reply: () => 'unready' })
    assert.equal(result, 'unrouted')
    assert.ok(endedAt >= 6_300 && endedAt < 7_000, `after ${endedAt} ms`)
    assert.ok(asked.length < 10, `${asked.length} questions`)
  })

  it('returns to its full pace once the other agent is ready', () => {
    const { result, endedAt } = run({ reply: (now) => (now < 1_800 ? 'unready' : 'ready') })
    assert.deepEqual({ result, endedAt }, { result: 'dropped', endedAt: 2_800 })
  })

  it('finds a late host by probes while it waits for a connection', () => {
    const { result, endedAt } = run({ asking: 'unconnected', echoesAt: 1_000 })
    assert.deepEqual({ result, endedAt }, { result: 'works', endedAt: 1_100 })
  })
})
