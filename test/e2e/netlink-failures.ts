/** Makes a running agent's requests to the kernel fail. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import type { LabHost } from '../../simulations/lab/host.ts'
import { until } from './lab.ts'

/** Uses strace to make the agent's `sendmsg` calls fail with ENOMEM, until the returned function is called. */
export async function injectNetlinkFailures(host: LabHost): Promise<() => Promise<void>> {
  const pid = host.agentPid
  const words = [
    '-f',
    '-q',
    '-p',
    `${pid}`,
    '-e',
    'trace=sendmsg',
    '-e',
    'inject=sendmsg:error=ENOMEM',
  ]
  const tracer = spawn('strace', words, { stdio: 'ignore' })
  await until('its agent is traced', async () =>
    /^TracerPid:\s+[1-9]/m.test(await readFile(`/proc/${pid}/status`, 'utf8')),
  )
  return async () => {
    const ended = once(tracer, 'exit')
    tracer.kill('SIGINT')
    await ended
  }
}
