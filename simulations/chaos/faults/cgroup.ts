/** Limits a process by its cgroup and reads the kernel's counters, in version 1 or 2. */

import { readFile } from 'node:fs/promises'
import { FaultNotApplicable } from './fault.ts'

const coarseStepBytes = 2 << 20
const coarseStepsMax = 30
const fineStepBytes = 256 << 10
const fineStepsMax = 8

/** Sets a limit in bytes. Resolves with false if it is refused. */
type SetLimit = (bytes: number) => Promise<boolean>

export interface MemoryCgroup {
  /** Sets the lowest limit that the process survives for now. */
  limitToCurrentUse(setLimit: SetLimit): Promise<void>
  /** How often the limit was hit. Infinite once the cgroup is gone, which means that the process has exited. */
  readLimitHits(): Promise<number>
}

export async function memoryCgroupOf(pid: number): Promise<MemoryCgroup> {
  const { directory, version } = await cgroupOf(pid, 'memory')
  const stat = `${directory}/memory.stat`
  const orGone = (hits: Promise<number>) => hits.catch(() => Number.POSITIVE_INFINITY)
  if (version === 1)
    return {
      limitToCurrentUse: async (setLimit) =>
        searchLowestLimit(await readCounter(stat, 'total_rss'), setLimit),
      readLimitHits: () => orGone(readNumber(`${directory}/memory.failcnt`)),
    }
  return {
    // Version 2 refuses no limit: it kills the process instead. So count all that the kernel cannot take back.
    async limitToCurrentUse(setLimit) {
      const cached = (await readCounter(stat, 'file')) - (await readCounter(stat, 'shmem'))
      await setLimit((await readNumber(`${directory}/memory.current`)) - cached + coarseStepBytes)
    },
    readLimitHits: () => orGone(readCounter(`${directory}/memory.events`, 'max')),
  }
}

/** Returns how often the process's cgroup was throttled for exceeding its CPU quota. */
export async function readThrottleCount(pid: number): Promise<number> {
  return readCounter(`${(await cgroupOf(pid, 'cpu')).directory}/cpu.stat`, 'nr_throttled')
}

/** The RSS itself is too low a limit, because a varying amount of kernel memory also counts. */
async function searchLowestLimit(rssBytes: number, setLimit: SetLimit): Promise<void> {
  let bytes = rssBytes
  for (let tries = 0; tries < coarseStepsMax && !(await setLimit(bytes)); tries += 1)
    bytes += coarseStepBytes
  for (let tries = 0; tries < fineStepsMax && (await setLimit(bytes - fineStepBytes)); tries += 1)
    bytes -= fineStepBytes
}

async function cgroupOf(
  pid: number,
  controller: string,
): Promise<{ readonly directory: string; readonly version: 1 | 2 }> {
  // Version 2 names no controllers. It is listed last, and has those that no hierarchy of version 1 has taken.
  for (const line of (await readFile(`/proc/${pid}/cgroup`, 'utf8')).split('\n')) {
    const [id, controllers = '', path = ''] = line.split(':')
    if (controllers.split(',').includes(controller))
      return { directory: `/sys/fs/cgroup/${controller}${path}`, version: 1 }
    if (id === '0') return { directory: `/sys/fs/cgroup${path}`, version: 2 }
  }
  throw new FaultNotApplicable(`no control group of the controller ${controller}`)
}

const readNumber = async (file: string): Promise<number> => Number(await readFile(file, 'utf8'))

async function readCounter(file: string, name: string): Promise<number> {
  const text = await readFile(file, 'utf8')
  return Number(new RegExp(`^${name} (\\d+)$`, 'm').exec(text)?.[1] ?? 0)
}
