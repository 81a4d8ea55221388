/** Runs test files side by side: two always, and a third while they leave the cores idle. */

import { cpus } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'

const lanesMin = 2
/** Files that wait can all become busy at once, and more than three would then starve agents that must answer in time. */
const lanesMax = 3
/** A slow or busy machine has less to spare, and so keeps to two lanes. */
const spareCoresMin = 0.6
const windowMs = 2_000

/** Resolves with the number of cores that were idle, on average, over the next few seconds. */
export type IdleCores = () => Promise<number>

/** Starts the jobs in their order. Rejects as soon as one does. */
export async function runInLanes(
  jobs: readonly (() => Promise<void>)[],
  idleCores: IdleCores = measureIdleCores,
): Promise<void> {
  const running = new Set<Promise<unknown>>()
  // One measurement may span several short jobs.
  let measuring: Promise<number> | undefined
  const hasRoom = async (): Promise<boolean> => {
    if (running.size < lanesMin) return true
    if (running.size >= lanesMax) return Promise.race(running).then(() => false)
    measuring ??= idleCores()
    const idle = await Promise.race([measuring, Promise.race(running).then(() => undefined)])
    if (idle === undefined) return false
    measuring = undefined
    return idle >= spareCoresMin
  }
  for (const job of jobs) {
    while (!(await hasRoom()));
    const one: Promise<unknown> = job().then(() => running.delete(one))
    running.add(one)
  }
  await Promise.all(running)
}

async function measureIdleCores(): Promise<number> {
  const idleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle, 0)
  const [idleBeforeMs, fromMs] = [idleMs(), performance.now()]
  await sleep(windowMs)
  return (idleMs() - idleBeforeMs) / (performance.now() - fromMs)
}
