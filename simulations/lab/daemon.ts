/** Starts dockerd or containerd in the namespaces of a host. */

import { type ChildProcess, spawn } from 'node:child_process'
import { path } from '../../setup/machine.ts'
import { poll } from './poll.ts'
import { isRunning, stopProcess } from './programs.ts'

const readyWithinMs = 120_000

/**
 * Starts a daemon by running nsenter with the arguments `words`. Resolves once the daemon has logged the text `ready`,
 * or rejects with the end of its log if it never does.
 */
export async function startDaemon(words: readonly string[], ready: string): Promise<ChildProcess> {
  const child = spawn('nsenter', words, {
    // Use a separate process group, so that Ctrl-C reaches only this process, which then stops the daemon.
    detached: true,
    env: { ...process.env, PATH: path },
    stdio: ['ignore', 'ignore', 'pipe'],
  })
  let log = ''
  child.stderr.on('data', (chunk: Buffer) => {
    if (!log.includes(ready)) log += chunk
  })
  await poll(() => log.includes(ready) || !isRunning(child), readyWithinMs)
  if (log.includes(ready)) return child
  await stopProcess(child, 'SIGKILL')
  throw new Error(`the daemon never logged "${ready}":\n${log.split('\n').slice(-10).join('\n')}`)
}
