/** Runs test files in parallel: always two at a time, and a third while the CPU has spare capacity. */

import { cpus } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'

const lanesMin = 2
/**
 * The maximum number of test files that run at once, however idle the CPU is. Waiting tests can all become busy at the
 * same moment. With more than three files, their agents would then miss deadlines for lack of CPU.
 */
const lanesMax = 3
/**
 * How many cores must be idle before a third test file starts. A slow or busy machine therefore runs only two files at
 * a time.
 */
const spareCoresMin = 0.6
const windowMs = 2_000

/** Measures CPU use for a few seconds, and resolves with the average number of idle cores. */
export type IdleCoreCounter = () => Promise<number>

export interface TestJob {
  readonly run: () => Promise<void>
  /** True for a job that measures speed or starts many agents at once. At most one other job may run alongside it. */
  readonly needsCore: boolean
}

/** Runs the jobs concurrently, starting them in order. Rejects as soon as any job rejects. */
export async function runJobsInParallel(
  jobs: readonly TestJob[],
  idleCores: IdleCoreCounter = measureIdleCores,
): Promise<void> {
  const running = new Map<TestJob, Promise<unknown>>()
  const oneEnds = (): Promise<undefined> => Promise.race(running.values()).then(() => undefined)
  // The pending measurement of how many CPU cores are idle. It is not restarted when a job ends, so it may span
  // several short jobs.
  let measuring: Promise<number> | undefined
  const awaitRoom = async (job: TestJob): Promise<void> => {
    while (running.size >= lanesMin) {
      if (running.size >= lanesMax || [job, ...running.keys()].some((each) => each.needsCore)) {
        measuring = undefined
        await oneEnds()
        continue
      }
      measuring ??= idleCores()
      const idle = await Promise.race([measuring, oneEnds()])
      if (idle === undefined) continue
      measuring = undefined
      if (idle >= spareCoresMin) return
    }
  }
  for (const job of jobs) {
    await awaitRoom(job)
    running.set(
      job,
      job.run().then(() => running.delete(job)),
    )
  }
  await Promise.all(running.values())
}

async function measureIdleCores(): Promise<number> {
  const idleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle, 0)
  const idleBeforeMs = idleMs()
  const fromMs = performance.now()
  await sleep(windowMs)
  return (idleMs() - idleBeforeMs) / (performance.now() - fromMs)
}
