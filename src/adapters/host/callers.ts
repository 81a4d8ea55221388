/**
 * Waits for commands that were started in this container from outside, as by `docker exec`. The kernel kills them when
 * PID 1 ends.
 */

import { readdir, readFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'

/** Limits the wait, for example if a shell is open. */
const waitMsMax = 2_000
const pollMs = 20

export async function callersEnded(): Promise<void> {
  const until = performance.now() + waitMsMax
  while (performance.now() < until && (await anyCaller())) await sleep(pollMs)
}

async function anyCaller(): Promise<boolean> {
  const pids = (await readdir('/proc')).filter((name) => /^[0-9]+$/.test(name) && name !== '1')
  const fromOutside = await Promise.all(pids.map(hasForeignParent))
  return fromOutside.includes(true)
}

/** A parent outside the container has the number 0. */
async function hasForeignParent(pid: string): Promise<boolean> {
  try {
    const stat = await readFile(`/proc/${pid}/stat`, 'latin1')
    // The format is `pid (name) state parent`, and the name may contain spaces and brackets.
    const [state, parent] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    return state !== 'Z' && parent === '0'
  } catch {
    // The process has ended.
    return false
  }
}
