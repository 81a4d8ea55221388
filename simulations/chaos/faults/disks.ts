/** Disk faults, injected into fsync calls with strace: delays, I/O errors, and a crash during a write. */

import { spawn } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { createInterface } from 'node:readline'
import { poll } from '../../lab/poll.ts'
import { stopProcess } from '../../lab/programs.ts'
import { runningAgentPid, waitForRestart } from './agents.ts'
import { type FaultInjector, FaultNotApplicable } from './fault.ts'
import { startLeaseChurn } from './lease-churn.ts'

const fsyncDelayUs = 300_000
const attachTimeoutMs = 5_000

export const slowDownDisk: FaultInjector = async (victims) =>
  injectFsyncFault(victims, `delay_enter=${fsyncDelayUs}`)

export const injectDiskErrors: FaultInjector = async (victims) =>
  injectFsyncFault(victims, 'error=EIO')

/** Kills the agent at one of its next four fsync calls, chosen at random. */
export const killAgentDuringFsync: FaultInjector = async ({ fault, host }) => {
  const before = await runningAgentPid(host)
  const at = 1 + Math.floor(fault.share * 4)
  const tracer = await attachStrace(before, `signal=KILL:when=${at}`)
  const writing = startLeaseChurn(host)
  return async () => {
    await writing.stop()
    await tracer.stop()
    if (tracer.injectedCalls === 0) return { what: 'no write came', count: 0 }
    return waitForRestart(host, before)
  }
}

async function injectFsyncFault({ host }: Parameters<FaultInjector>[0], what: string) {
  const tracer = await attachStrace(await runningAgentPid(host), what)
  const writing = startLeaseChurn(host)
  return async () => {
    await writing.stop()
    await tracer.stop()
    return { what: 'writes that it was done to', count: tracer.injectedCalls }
  }
}

interface Tracer {
  /** The number of system calls into which strace has injected the fault. */
  readonly injectedCalls: number
  stop(): Promise<void>
}

async function attachStrace(pid: number, injection: string): Promise<Tracer> {
  const calls = 'fsync,fdatasync'
  const words = [
    '-f',
    '-q',
    '-p',
    String(pid),
    '-e',
    `trace=${calls}`,
    '-e',
    `inject=${calls}:${injection}`,
  ]
  const child = spawn('strace', words, { stdio: ['ignore', 'ignore', 'pipe'] })
  let injected = 0
  createInterface({ input: child.stderr }).on('line', (line) => {
    if (/INJECTED|DELAYED|killed by SIGKILL/.test(line)) injected += 1
  })
  const isAttached = await poll(async () => {
    const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '')
    return /^TracerPid:\s+[1-9]/m.test(status)
  }, attachTimeoutMs)
  if (!isAttached) throw new FaultNotApplicable('its agent cannot be traced')
  return {
    get injectedCalls() {
      return injected
    },
    stop: () => stopProcess(child, 'SIGINT'),
  }
}
