/** Starts dockerd or containerd in the namespaces of a host. */

import { type ChildProcess, spawn } from 'node:child_process'
import { path } from '../../setup/machine.ts'
import { poll } from './poll.ts'
import { isRunning, stopProcess } from './programs.ts'

const readyTimeoutMs = 120_000

/**
 * Starts a daemon by running nsenter with the arguments `args`. Resolves once the daemon has logged the text
 * `readyText`, or rejects with the end of its log if it never does.
 */
export async function startDaemonViaNsenter(
  args: readonly string[],
  readyText: string,
): Promise<ChildProcess> {
  const child = spawn('nsenter', args, {
    // Use a separate process group, so that Ctrl-C reaches only this process, which then stops the daemon.
    detached: true,
    env: { ...process.env, PATH: path },
    stdio: ['ignore', 'ignore', 'pipe'],
  })
  let log = ''
  child.stderr.on('data', (chunk: Buffer) => {
    if (!log.includes(readyText)) log += chunk
  })
  await poll(() => log.includes(readyText) || !isRunning(child), readyTimeoutMs)
  if (log.includes(readyText)) return child
  await stopProcess(child, 'SIGKILL')
  throw new Error(
    `the daemon never logged "${readyText}":\n${log.split('\n').slice(-10).join('\n')}`,
  )
}
