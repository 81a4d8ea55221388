/** Reads the CPU time and memory of processes. */

import { readdirSync, readFileSync } from 'node:fs'

/** The unit of CPU times in /proc. It is the same on all architectures that Node supports. */
const ticksPerSecond = 100

/** Returns user and system time in ms. */
export const cpuTimeMs = (pid: number): number => readCpuTimeMs(pid, 11)

/** Returns the user and system time, in ms, of the child processes that have exited and been reaped. */
export const exitedChildrenCpuTimeMs = (pid: number): number => readCpuTimeMs(pid, 13)

function readCpuTimeMs(pid: number, index: number): number {
  const text = readFileSync(`/proc/${pid}/stat`, 'utf8')
  // Split after the last `)`, because the second field is the process name in parentheses, which may contain any
  // character.
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
  return ((Number(fields[index]) + Number(fields[index + 1])) * 1_000) / ticksPerSecond
}

/** Returns the CPU time of all threads with a resolution of microseconds, if the kernel supports that. */
export function preciseCpuTimeMs(pid: number): number {
  const ofThread = (task: string) =>
    Number(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8').split(' ')[0])
  return readdirSync(`/proc/${pid}/task`).reduce((sum, task) => sum + ofThread(task), 0) / 1e6
}

/** Returns a process's resident memory (`rss`), and the part that it shares with no other process (`own`), in MB. */
export function memoryMb(pid: number): { readonly rss: number; readonly own: number } {
  const text = readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8')
  const kilobytes = (name: string) => Number(new RegExp(`^${name}: *([0-9]+)`, 'm').exec(text)?.[1])
  const own = kilobytes('Private_Clean') + kilobytes('Private_Dirty')
  return { rss: kilobytes('Rss') / 1_024, own: own / 1_024 }
}

export function residentBytes(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'latin1')
  return Number(/VmRSS:\s+(\d+)/.exec(status)?.[1] ?? 0) * 1_024
}

export const countOpenFileDescriptors = (pid: number): number =>
  readdirSync(`/proc/${pid}/fd`).length

/**
 * Measures a process with the function `read`. Returns 0 if the process does not exist, for example because it has just
 * exited.
 */
export function readProcessMetric(pid: number | undefined, read: (pid: number) => number): number {
  try {
    return pid ? read(pid) : 0
  } catch {
    return 0
  }
}

export const withDescendants = (pid: number): number[] => [
  pid,
  ...childPidsOf(pid).flatMap(withDescendants),
]

export function childPidsOf(pid: number): number[] {
  const tasks = readdirSync(`/proc/${pid}/task`)
  return tasks.flatMap((task) =>
    readFileSync(`/proc/${pid}/task/${task}/children`, 'utf8')
      .split(' ')
      .filter(Boolean)
      .map(Number),
  )
}
