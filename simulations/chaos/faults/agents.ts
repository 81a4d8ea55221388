/** Faults that kill, stop, freeze, starve or recreate agents while their hosts keep running. */

import { readFile } from 'node:fs/promises'
import { type ClientHttp2Session, connect as openSession } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { availableParallelism } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { poll } from '../../lab/poll.ts'
import { countOpenFileDescriptors } from '../../lab/processes.ts'
import { run } from '../../lab/programs.ts'
import type { ChaosHost } from '../chaos-host.ts'
import type { EvidenceThatFaultTookEffect } from '../evaluation/log-line.ts'
import { memoryCgroupOf, readThrottleCount } from './cgroup.ts'
import { type FaultInjector, FaultNotApplicable, faultActivationTimeoutMs } from './fault.ts'

const starvedCpus = '0.05'
/** The number of API sessions to open in each batch while exhausting the agent's memory. */
const sessionsPerBatch = 100
const batchesMax = 4
const batchPauseMs = 1_000
const restoredMemoryLimitBytes = 2 * 2 ** 30
/**
 * Treat an agent as out of file descriptors once it has at most this many left, because most processes keep a few in
 * reserve.
 */
const spareDescriptors = 2
const connectionsMax = 20

export const killAgent: FaultInjector = async ({ host }) => {
  const before = await runningAgentPid(host)
  process.kill(before, 'SIGKILL')
  return () => waitForRestart(host, before)
}

/** Restarts the agent with `docker restart`. Killing it instead would increase Docker's restart backoff each time. */
export const restartAgent: FaultInjector = async ({ cluster, host }) => {
  const before = await runningAgentPid(host)
  await cluster.docker.run('restart', '--time', '10', host.agentContainerName)
  return () => waitForRestart(host, before)
}

export const killKernelMonitorProcess: FaultInjector = async ({ host }) => {
  const before = await host.monitorPid()
  if (before === 0) throw new FaultNotApplicable('its agent has no reader')
  process.kill(before, 'SIGKILL')
  return () =>
    waitForNewProcess('another process reads the kernel', () => host.monitorPid(), before)
}

export const stopAgent: FaultInjector = async ({ cluster, host }) => {
  await runningAgentPid(host)
  await cluster.docker.run('stop', '--time', '10', host.agentContainerName)
  const wasDown = (await host.agentPid()) === 0
  return async () => {
    await cluster.docker.run('start', host.agentContainerName)
    return { what: 'its agent did not run', count: wasDown ? 1 : 0 }
  }
}

export const freezeAgent: FaultInjector = async ({ host }) => {
  const pid = await runningAgentPid(host)
  const pids = [pid, await host.monitorPid()].filter((each) => each !== 0)
  for (const each of pids) process.kill(each, 'SIGSTOP')
  const stopped = await Promise.all(
    pids.map((each) => poll(() => isStopped(each), faultActivationTimeoutMs)),
  )
  return async () => {
    for (const each of pids) process.kill(each, 'SIGCONT')
    return { what: 'processes in state T', count: stopped.filter(Boolean).length }
  }
}

export const starveAgentOfCpu: FaultInjector = async ({ cluster, host }) => {
  const pid = await runningAgentPid(host)
  const before = await readThrottleCount(pid)
  await cluster.docker.run('update', '--cpus', starvedCpus, host.agentContainerName)
  return async () => {
    const after = await readThrottleCount(pid)
    await cluster.docker.run(
      'update',
      '--cpus',
      String(availableParallelism()),
      host.agentContainerName,
    )
    return { what: 'periods in which it was throttled', count: after - before }
  }
}

export const killAllAgents: FaultInjector = async ({ hosts }) => {
  const before = await Promise.all(hosts.map(runningAgentPid))
  for (const pid of before) process.kill(pid, 'SIGKILL')
  return async () => {
    const found = await Promise.all(hosts.map((host, at) => waitForRestart(host, before[at] ?? 0)))
    return combineEvidence('new processes of agents', found)
  }
}

/** Restarts the agents one at a time. Like an operator, waits for each to converge before restarting the next. */
export const rollingRestart: FaultInjector = async ({ cluster, hosts }) => {
  const found: EvidenceThatFaultTookEffect[] = []
  for (const host of hosts) {
    const before = await runningAgentPid(host)
    await cluster.docker.run('restart', '--time', '10', host.agentContainerName)
    found.push(await waitForRestart(host, before))
    await host.waitForConvergence()
  }
  return async () => combineEvidence('new processes of agents', found)
}

export const recreateAgent: FaultInjector = async ({ cluster, host }) => {
  const before = await host.agentContainerId()
  await cluster.recreateAgent(host)
  const isNew = (await host.agentContainerId()) !== before
  return async () => ({ what: 'another container', count: isNew ? 1 : 0 })
}

/** Downgrades the agents to the earlier release, one at a time. The repair upgrades them again in the same way. */
export const downgradeAgents: FaultInjector = async ({ cluster, hosts }) => {
  const { earlierImage } = cluster
  if (earlierImage === undefined) throw new FaultNotApplicable('no earlier version is known')
  let replaced = 0
  for (const host of hosts) {
    await cluster.change(host, { image: earlierImage })
    await host.waitForConvergence()
    const image = await cluster.docker.inspect(host.agentContainerName, '{{.Config.Image}}')
    if (image === earlierImage) replaced += 1
  }
  return async () => {
    for (const host of hosts) {
      await cluster.change(host, {})
      await host.waitForConvergence()
    }
    return { what: 'agents of another version', count: replaced }
  }
}

/** Limits the agent's memory to little more than it uses, then opens API sessions until it hits the limit. */
export const limitAgentMemory: FaultInjector = async ({ cluster, host }) => {
  const pid = await runningAgentPid(host)
  const { limitToCurrentUse, readLimitHits } = await memoryCgroupOf(pid)
  const limit = async (bytes: number): Promise<boolean> => {
    const words = [
      'update',
      '--memory',
      `${bytes}`,
      '--memory-swap',
      `${bytes}`,
      host.agentContainerName,
    ]
    return (await cluster.docker.runAllowingFailure(words)).exitCode === 0
  }
  const before = await readLimitHits()
  await limitToCurrentUse(limit)
  const sessions: ClientHttp2Session[] = []
  for (let wave = 0; wave < batchesMax && (await readLimitHits()) === before; wave += 1) {
    sessions.push(...Array.from({ length: sessionsPerBatch }, () => openAgentSession(host)))
    await sleep(batchPauseMs)
  }
  return async () => {
    for (const each of sessions) each.destroy()
    const count = (await readLimitHits()) - before
    const isEnough = await limit(restoredMemoryLimitBytes)
    const hasRestarted = (await host.agentPid()) !== pid
    if (hasRestarted || !isEnough) {
      // Stop the container first, because Docker cannot change the memory limit while a restart is pending.
      await cluster.docker.run('stop', '--time', '0', host.agentContainerName)
      if (!(await limit(restoredMemoryLimitBytes)))
        throw new Error(`${host.name} has too little memory still`)
      await cluster.docker.run('start', host.agentContainerName)
    }
    return { what: 'pages that it did not get', count: hasRestarted ? 1 : count }
  }
}

export const limitOpenFiles: FaultInjector = async ({ host }) => {
  const pid = await runningAgentPid(host)
  const open = countOpenFileDescriptors(pid)
  const before = await readOpenFileLimit(pid)
  await setOpenFileLimit(pid, open)
  const sockets = await exhaustDescriptors(host)
  const left = open - countOpenFileDescriptors(pid)
  return async () => {
    for (const socket of sockets) socket.destroy()
    await setOpenFileLimit(pid, before).catch(() => undefined)
    return { what: 'at its limit', count: left <= spareDescriptors ? 1 : 0 }
  }
}

/** Returns the agent's pid. Rejects with `FaultNotApplicable` if the agent is not running. */
export async function runningAgentPid(host: ChaosHost): Promise<number> {
  const pid = await host.agentPid()
  if (pid === 0) throw new FaultNotApplicable('its agent does not run')
  return pid
}

export const waitForRestart = (
  host: ChaosHost,
  previousPid: number,
): Promise<EvidenceThatFaultTookEffect> =>
  waitForNewProcess('another process of its agent', () => host.agentPid(), previousPid)

async function waitForNewProcess(
  what: string,
  pid: () => Promise<number>,
  before: number,
): Promise<EvidenceThatFaultTookEffect> {
  const isAnother = await poll(
    async () => ![0, before].includes(await pid()),
    faultActivationTimeoutMs,
  )
  return { what, count: isAnother ? 1 : 0 }
}

async function isStopped(pid: number): Promise<boolean> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8')
  return /^State:\s+T/m.test(status)
}

async function readOpenFileLimit(pid: number): Promise<number> {
  const limits = await readFile(`/proc/${pid}/limits`, 'utf8')
  return Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1])
}

async function setOpenFileLimit(pid: number, count: number): Promise<void> {
  await run(['prlimit', `--pid=${pid}`, `--nofile=${count}:`])
}

/**
 * Opens an HTTP/2 session to the agent on a new connection. It bypasses the gRPC client, which shares one connection
 * per process.
 */
function openAgentSession({ socket }: ChaosHost): ClientHttp2Session {
  const opened = openSession('http://starling', { createConnection: () => connect(socket) })
  return opened.on('error', () => undefined)
}

/** Opens more connections than the agent has descriptors left. */
async function exhaustDescriptors(host: ChaosHost): Promise<readonly Socket[]> {
  const sockets = Array.from({ length: connectionsMax }, () => connect(host.socket))
  for (const socket of sockets) socket.on('error', () => undefined)
  await sleep(1_000)
  return sockets
}

const combineEvidence = (
  what: string,
  found: readonly EvidenceThatFaultTookEffect[],
): EvidenceThatFaultTookEffect => ({
  what,
  count: found.every(({ count }) => count > 0) ? found.length : 0,
})
