/** Starts dockerd or containerd in the namespaces of a host. */

import { type ChildProcess, spawn } from 'node:child_process'
import { path } from '../../setup/machine.ts'
import { poll } from './poll.ts'
import { end, isRunning } from './programs.ts'

const readyWithinMs = 120_000

/** `words` go to nsenter. Resolves once the daemon has logged `ready`. Rejects with its last output. */
export async function startDaemon(words: readonly string[], ready: string): Promise<ChildProcess> {
  const child = spawn('nsenter', words, {
    // In its own process group, so that Ctrl-C only reaches this process, which then ends the daemon.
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
  await end(child, 'SIGKILL')
  throw new Error(`the daemon never logged "${ready}":\n${log.split('\n').slice(-10).join('\n')}`)
}
