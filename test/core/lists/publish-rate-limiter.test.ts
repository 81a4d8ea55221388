/** Tests how fast nodes may change their lists, with one instance of the rule for each node. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Random } from '../../../simulations/sim/random.ts'
import {
  longestPublishIntervalMs,
  PublishRateLimiter,
  type PublishUrgency,
} from '../../../src/core/lists/publish-rate-limiter.ts'
import type { NodeId } from '../../../src/core/records/record.ts'

const nodes = 512
const tickMs = 20

/** Each busy node always has something new. Returns the times of each one's records. */
function publications(busy: number, urgency: PublishUrgency, forMs: number): number[][] {
  const random = new Random(1)
  const all = Array.from({ length: busy }, (_, at) => ({
    id: `n${at}` as NodeId,
    rateLimiter: new PublishRateLimiter(() => random.next()),
    times: [] as number[],
  }))
  for (let now = 0; now < forMs; now += tickMs) {
    const due = all.filter(({ rateLimiter }) => rateLimiter.earliestPublishAt(urgency) <= now)
    for (const { rateLimiter, times } of due) {
      rateLimiter.recordPublication({ cost: 1, nodes }, now)
      times.push(now)
    }
    for (const { id } of due)
      for (const other of all)
        if (other.id !== id) other.rateLimiter.recordReceivedChange(id, 1, now)
  }
  return all.map(({ times }) => times)
}

const perSecondAfter = (times: readonly number[], fromMs: number, untilMs: number): number =>
  (1_000 * times.filter((at) => at >= fromMs).length) / (untilMs - fromMs)

it('a host in a crash loop publishes five times a second, however large an idle cluster is', () => {
  const [times = []] = publications(1, 'urgent', 60_000)
  assert.equal(perSecondAfter(times, 10_000, 60_000), 5)
})

for (const busy of [16, 128, nodes]) {
  it(`${busy} busy hosts together stay within what nodes forward, and none is starved`, () => {
    const all = publications(busy, 'urgent', 120_000)
    const perSecond = perSecondAfter(all.flat(), 30_000, 120_000)
    assert.ok(perSecond > 20 && perSecond < 64, `${perSecond} records a second`)
    for (const times of all)
      for (const [at, time] of times.entries())
        assert.ok(time - (times[at - 1] ?? 0) <= longestPublishIntervalMs(nodes) + tickMs)
  })
}

it('a stop passes at once while starts wait', () => {
  const rateLimiter = new PublishRateLimiter(() => 0)
  for (let count = 0; count < 100; count += 1)
    rateLimiter.recordReceivedChange(`n${count}` as NodeId, 1, 0)
  let starts = 0
  for (; rateLimiter.earliestPublishAt('normal') <= 0; starts += 1)
    rateLimiter.recordPublication({ cost: 1, nodes }, 0)
  assert.deepEqual([starts, rateLimiter.earliestPublishAt('urgent')], [5, 0])
  assert.ok(rateLimiter.earliestPublishAt('normal') > 10_000)
})

it('a long record delays a stop no more than a short one in a busy cluster', () => {
  const rateLimiter = new PublishRateLimiter(() => 0)
  for (let count = 0; count < 100; count += 1)
    rateLimiter.recordReceivedChange(`n${count}` as NodeId, 6, 0)
  for (let count = 0; count < 20; count += 1) rateLimiter.recordPublication({ cost: 6, nodes }, 0)
  assert.equal(rateLimiter.earliestPublishAt('urgent'), longestPublishIntervalMs(nodes))
})

it('a node that floods is recognised, and does not slow the others', () => {
  const rateLimiter = new PublishRateLimiter(() => 0)
  const hostile = 'hostile' as NodeId
  for (let now = 0; now < 20_000; now += 1) rateLimiter.recordReceivedChange(hostile, 1, now)
  assert.ok(rateLimiter.isOverRateLimit(hostile))
  for (let count = 0; count < 8; count += 1)
    rateLimiter.recordPublication({ cost: 1, nodes }, 20_000)
  assert.equal(rateLimiter.earliestPublishAt('urgent'), 20_200)
})
