/** Runs test files in parallel: two at a time, and a third while the CPU has spare capacity. */

import { cpus } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'

const concurrencyMin = 2
/**
 * The maximum number of test files that run at once, however idle the CPU is. Waiting tests can all become busy at the
 * same moment. With more than three files, their agents would then miss deadlines for lack of CPU.
 */
export const concurrencyMax = 3
/**
 * How many cores must be idle before a third test file starts. A slow or busy machine therefore runs only two files at
 * a time.
 */
const idleCoresMin = 0.6
const cpuSampleMs = 2_000

/** Measures CPU use for a few seconds, and resolves with the average number of idle cores. */
export type SpareCpuCapacityMeter = () => Promise<number>

export interface TestJob {
  readonly run: () => Promise<void>
  /** How many jobs may run at once while this one runs, itself included. */
  readonly concurrencyLimit: number
}

/** Runs the jobs concurrently, starting them in order. Rejects as soon as any job rejects. */
export async function runJobsInParallel(
  jobs: readonly TestJob[],
  idleCores: SpareCpuCapacityMeter = measureIdleCores,
): Promise<void> {
  const running = new Map<TestJob, Promise<unknown>>()
  const waitForAnyJob = (): Promise<undefined> =>
    Promise.race(running.values()).then(() => undefined)
  // The pending measurement of how many CPU cores are idle. It is not restarted when a job ends, so it may span
  // several short jobs.
  let idleMeasurement: Promise<number> | undefined
  const waitForCapacity = async (job: TestJob): Promise<void> => {
    const limit = (): number =>
      Math.min(...[job, ...running.keys()].map((each) => each.concurrencyLimit))
    while (running.size >= Math.min(concurrencyMin, limit())) {
      if (running.size >= limit()) {
        idleMeasurement = undefined
        await waitForAnyJob()
        continue
      }
      idleMeasurement ??= idleCores()
      const idle = await Promise.race([idleMeasurement, waitForAnyJob()])
      if (idle === undefined) continue
      idleMeasurement = undefined
      if (idle >= idleCoresMin) return
    }
  }
  for (const job of jobs) {
    await waitForCapacity(job)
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
  await sleep(cpuSampleMs)
  return (idleMs() - idleBeforeMs) / (performance.now() - fromMs)
}
