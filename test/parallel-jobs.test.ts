/** Tests how many test files run at a time. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { concurrencyMax, runJobsInParallel } from './parallel-jobs.ts'

/**
 * Runs nine jobs of different lengths. Job 4 has the concurrency limit `limit`. Returns the jobs that were running after
 * each start.
 */
async function play(idleCores: number, limit = concurrencyMax): Promise<number[][]> {
  const running = new Set<number>()
  const seen: number[][] = []
  const jobs = Array.from({ length: 9 }, (_, index) => ({
    concurrencyLimit: index === 4 ? limit : concurrencyMax,
    run: async (): Promise<void> => {
      seen.push([...running.add(index)])
      for (let turn = 0; turn < 10 + 3 * index; turn += 1) await nextTurn()
      running.delete(index)
    },
  }))
  await runJobsInParallel(jobs, () => nextTurn(idleCores))
  assert.deepEqual(
    seen.map((each) => each.at(-1)),
    [...jobs.keys()],
    'each starts once, in order',
  )
  assert.equal(running.size, 0)
  return seen
}

const most = (seen: readonly number[][]): number => Math.max(...seen.map(({ length }) => length))

describe('lanes', () => {
  it('run two jobs at a time on busy cores', async () => assert.equal(most(await play(0)), 2))

  it('run three on idle cores, and no more', async () => assert.equal(most(await play(16)), 3))

  for (const [limit, where] of [
    [2, 'beside only one other'],
    [1, 'alone'],
  ] as const) {
    it(`run a job with the limit ${limit} ${where}`, async () => {
      const seen = await play(16, limit)
      assert.equal(most(seen.filter((each) => each.includes(4))), limit)
      assert.equal(most(seen), 3)
    })
  }

  it('fail if a job does', () => {
    const run = (): Promise<void> => Promise.reject(new Error('broken'))
    return assert.rejects(runJobsInParallel([{ run, concurrencyLimit: 1 }]), /broken/)
  })
})
