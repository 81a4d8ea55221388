/** Tests how many test files run at a time. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { runInLanes } from './lanes.ts'

describe('lanes', () => {
  for (const [idleCores, lanes] of [
    [0, 2],
    [16, 3],
  ] as const) {
    it(`run each job once and in order, ${lanes} at a time, with ${idleCores} idle cores`, async () => {
      const ended: number[] = []
      let [running, most] = [0, 0]
      const jobs = Array.from({ length: 9 }, (_, index) => async () => {
        running += 1
        most = Math.max(most, running)
        for (let turn = 0; turn < 5; turn += 1) await nextTurn()
        running -= 1
        ended.push(index)
      })
      await runInLanes(jobs, () => nextTurn(idleCores))
      assert.deepEqual(ended, [...jobs.keys()])
      assert.equal(most, lanes)
    })
  }

  it('fail if a job does', () =>
    assert.rejects(runInLanes([() => Promise.reject(new Error('broken'))]), /broken/))
})
