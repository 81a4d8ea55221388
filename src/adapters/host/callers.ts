/**
 * Waits for commands that were started in this container from outside, as by `docker exec`. They are killed when the
 * container's main process ends, and Docker's client may then wait for ever.
 */

import { readdir, readFile, readlink } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'

/** Limits the wait, for example if a shell is open. */
const waitMsMax = 2_000
const pollMs = 20

export async function callersEnded(): Promise<void> {
  const until = performance.now() + waitMsMax
  // A container may share the host's processes, but never its mounts.
  const inside = await mountsOf(`${process.pid}`)
  if (inside === undefined || !(await cameFromOutside(`${process.pid}`, inside))) return
  const pids = (await readdir('/proc')).filter((name) => /^[0-9]+$/.test(name))
  for (const pid of pids.filter((each) => each !== `${process.pid}`))
    while (performance.now() < until && (await cameFromOutside(pid, inside))) await sleep(pollMs)
}

async function cameFromOutside(pid: string, inside: string): Promise<boolean> {
  if ((await mountsOf(pid)) !== inside) return false
  const status = await readFile(`/proc/${pid}/status`, 'latin1').catch(() => '')
  const parent = /^PPid:\s*(\d+)$/m.exec(status)?.[1]
  return parent !== undefined && (await mountsOf(parent)) !== inside
}

/** Returns the mount namespace. Undefined for a process that has ended, or that this one may not see. */
const mountsOf = (pid: string): Promise<string | undefined> =>
  readlink(`/proc/${pid}/ns/mnt`).catch(() => undefined)
