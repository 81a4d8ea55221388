/**
 * Waits for processes that were started in this container from outside, such as by `docker exec`. If the container's
 * main process exited first, they would be killed, and the Docker client could hang.
 */

import { readdir, readFile, readlink } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'

/** How long to wait for `docker exec` sessions to end. Some, such as an interactive shell, never end by themselves. */
const waitMsMax = 2_000
const pollMs = 20

export async function waitForExecSessionsToEnd(): Promise<void> {
  const until = performance.now() + waitMsMax
  // Recognize the processes of the agent's container by their mount namespace. The pid namespace would not work,
  // because the container may share it with the host.
  const ownMountNamespace = await readMountNamespace(`${process.pid}`)
  if (
    ownMountNamespace === undefined ||
    !(await wasStartedFromOutside(`${process.pid}`, ownMountNamespace))
  )
    return
  const pids = (await readdir('/proc')).filter((name) => /^[0-9]+$/.test(name))
  for (const pid of pids.filter((each) => each !== `${process.pid}`))
    while (performance.now() < until && (await wasStartedFromOutside(pid, ownMountNamespace)))
      await sleep(pollMs)
}

async function wasStartedFromOutside(pid: string, mountNamespace: string): Promise<boolean> {
  if ((await readMountNamespace(pid)) !== mountNamespace) return false
  const status = await readFile(`/proc/${pid}/status`, 'latin1').catch(() => '')
  const parent = /^PPid:\s*(\d+)$/m.exec(status)?.[1]
  return parent !== undefined && (await readMountNamespace(parent)) !== mountNamespace
}

/** Returns a process's mount namespace, or undefined if the process has exited or access is denied. */
const readMountNamespace = (pid: string): Promise<string | undefined> =>
  readlink(`/proc/${pid}/ns/mnt`).catch(() => undefined)
