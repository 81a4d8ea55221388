/** Faults that kill, stop, freeze, starve or recreate agents while their hosts keep running. */

import { readFile } from 'node:fs/promises'
import { type ClientHttp2Session, connect as openSession } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { availableParallelism } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { poll } from '../../lab/poll.ts'
import { descriptorCount } from '../../lab/processes.ts'
import { run } from '../../lab/programs.ts'
import type { ChaosHost } from '../chaos-host.ts'
import type { EvidenceThatFaultTookEffect } from '../evaluation/record.ts'
import { type FaultInjector, FaultNotApplicable, maxWaitForFaultToTakeEffectMs } from './fault.ts'

const starvedCpus = '0.05'
const stepBytes = 2 << 20
const limitsMax = 30
const fineBytes = 256 << 10
const finerMax = 8
/** The number of API sessions to open in each batch while exhausting the agent's memory. */
const sessionsEach = 100
const wavesMax = 4
const waveMs = 1_000
const plentyBytes = 2 * 2 ** 30
/**
 * Treat an agent as out of file descriptors once it has at most this many left, because most processes keep a few in
 * reserve.
 */
const spareFiles = 2
const connectionsMax = 20

export const killAgent: FaultInjector = async ({ host }) => {
  const before = await runningAgentPid(host)
  process.kill(before, 'SIGKILL')
  return () => waitForRestart(host, before)
}

/** Restarts the agent with `docker restart`. Killing it instead would increase Docker's restart backoff each time. */
export const restartAgent: FaultInjector = async ({ site, host }) => {
  const before = await runningAgentPid(host)
  await site.docker.run('restart', '--time', '10', host.agent)
  return () => waitForRestart(host, before)
}

export const killKernelMonitorProcess: FaultInjector = async ({ host }) => {
  const before = await host.monitorPid()
  if (before === 0) throw new FaultNotApplicable('its agent has no reader')
  process.kill(before, 'SIGKILL')
  return () => newProcess('another process reads the kernel', () => host.monitorPid(), before)
}

export const stopAgent: FaultInjector = async ({ site, host }) => {
  await runningAgentPid(host)
  await site.docker.run('stop', '--time', '10', host.agent)
  const wasDown = (await host.agentPid()) === 0
  return async () => {
    await site.docker.run('start', host.agent)
    return { what: 'its agent did not run', count: wasDown ? 1 : 0 }
  }
}

export const freezeAgent: FaultInjector = async ({ host }) => {
  const pid = await runningAgentPid(host)
  const pids = [pid, await host.monitorPid()].filter((each) => each !== 0)
  for (const each of pids) process.kill(each, 'SIGSTOP')
  const stopped = await Promise.all(
    pids.map((each) => poll(() => isStopped(each), maxWaitForFaultToTakeEffectMs)),
  )
  return async () => {
    for (const each of pids) process.kill(each, 'SIGCONT')
    return { what: 'processes in state T', count: stopped.filter(Boolean).length }
  }
}

export const starveAgentOfCpu: FaultInjector = async ({ site, host }) => {
  const pid = await runningAgentPid(host)
  const before = await throttled(pid)
  await site.docker.run('update', '--cpus', starvedCpus, host.agent)
  return async () => {
    const after = await throttled(pid)
    await site.docker.run('update', '--cpus', String(availableParallelism()), host.agent)
    return { what: 'periods in which it was throttled', count: after - before }
  }
}

export const killAllAgents: FaultInjector = async ({ hosts }) => {
  const before = await Promise.all(hosts.map(runningAgentPid))
  for (const pid of before) process.kill(pid, 'SIGKILL')
  return async () => {
    const found = await Promise.all(hosts.map((host, at) => waitForRestart(host, before[at] ?? 0)))
    return together('new processes of agents', found)
  }
}

/** Restarts the agents one at a time. Like an operator, waits for each to converge before restarting the next. */
export const rollingRestart: FaultInjector = async ({ site, hosts }) => {
  const found: EvidenceThatFaultTookEffect[] = []
  for (const host of hosts) {
    const before = await runningAgentPid(host)
    await site.docker.run('restart', '--time', '10', host.agent)
    found.push(await waitForRestart(host, before))
    await host.converged()
  }
  return async () => together('new processes of agents', found)
}

export const recreateAgent: FaultInjector = async ({ site, host }) => {
  const before = await host.agentId()
  await site.recreate(host)
  const isNew = (await host.agentId()) !== before
  return async () => ({ what: 'another container', count: isNew ? 1 : 0 })
}

/** Downgrades the agents to the earlier release, one at a time. The repair upgrades them again in the same way. */
export const downgradeAgents: FaultInjector = async ({ site, hosts }) => {
  const { earlierImage } = site
  if (earlierImage === undefined) throw new FaultNotApplicable('no earlier version is known')
  let replaced = 0
  for (const host of hosts) {
    await site.change(host, { image: earlierImage })
    await host.converged()
    const image = await site.docker.inspect(host.agent, '{{.Config.Image}}')
    if (image === earlierImage) replaced += 1
  }
  return async () => {
    for (const host of hosts) {
      await site.change(host, {})
      await host.converged()
    }
    return { what: 'agents of another version', count: replaced }
  }
}

/** Limits the agent's memory to little more than it uses, then opens API sessions until it hits the limit. */
export const limitAgentMemory: FaultInjector = async ({ site, host }) => {
  const pid = await runningAgentPid(host)
  const group = await groupOf(pid, 'memory')
  const limit = async (bytes: number): Promise<boolean> => {
    const words = ['update', '--memory', `${bytes}`, '--memory-swap', `${bytes}`, host.agent]
    return (await site.docker.attempt(words)).exitCode === 0
  }
  // Reads how often the memory limit was hit. Returns infinity if the cgroup is gone, which means that the process has
  // exited.
  const refused = async () =>
    Number(await readFile(`${group}/memory.failcnt`, 'utf8').catch(() => Number.POSITIVE_INFINITY))
  const before = await refused()
  const stat = await readFile(`${group}/memory.stat`, 'utf8')
  let least = Number(/^total_rss (\d+)$/m.exec(stat)?.[1])
  // Search for the lowest memory limit that Docker accepts, starting at the RSS. The RSS itself is too low, because a
  // varying amount of kernel memory also counts towards the limit.
  for (let tries = 0; tries < limitsMax && !(await limit(least)); tries += 1) least += stepBytes
  for (let tries = 0; tries < finerMax && (await limit(least - fineBytes)); tries += 1) {
    least -= fineBytes
  }
  const sessions: ClientHttp2Session[] = []
  for (let wave = 0; wave < wavesMax && (await refused()) === before; wave += 1) {
    sessions.push(...Array.from({ length: sessionsEach }, () => session(host)))
    await sleep(waveMs)
  }
  return async () => {
    for (const each of sessions) each.destroy()
    const count = (await refused()) - before
    const isEnough = await limit(plentyBytes)
    const isAnother = (await host.agentPid()) !== pid
    if (isAnother || !isEnough) {
      // Stop the container first, because Docker cannot change the memory limit while a restart is pending.
      await site.docker.run('stop', '--time', '0', host.agent)
      if (!(await limit(plentyBytes))) throw new Error(`${host.name} has too little memory still`)
      await site.docker.run('start', host.agent)
    }
    return { what: 'pages that it did not get', count: isAnother ? 1 : count }
  }
}

export const limitOpenFiles: FaultInjector = async ({ host }) => {
  const pid = await runningAgentPid(host)
  const open = descriptorCount(pid)
  const before = await filesLimit(pid)
  await limitFiles(pid, open)
  const sockets = await connections(host)
  const left = open - descriptorCount(pid)
  return async () => {
    for (const socket of sockets) socket.destroy()
    await limitFiles(pid, before).catch(() => undefined)
    return { what: 'at its limit', count: left <= spareFiles ? 1 : 0 }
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
  before: number,
): Promise<EvidenceThatFaultTookEffect> =>
  newProcess('another process of its agent', () => host.agentPid(), before)

async function newProcess(
  what: string,
  pid: () => Promise<number>,
  before: number,
): Promise<EvidenceThatFaultTookEffect> {
  const isAnother = await poll(
    async () => ![0, before].includes(await pid()),
    maxWaitForFaultToTakeEffectMs,
  )
  return { what, count: isAnother ? 1 : 0 }
}

async function isStopped(pid: number): Promise<boolean> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8')
  return /^State:\s+T/m.test(status)
}

/** Returns how often the process's cgroup was throttled for exceeding its CPU quota. */
async function throttled(pid: number): Promise<number> {
  const stat = await readFile(`${await groupOf(pid, 'cpu')}/cpu.stat`, 'utf8')
  return Number(/^nr_throttled (\d+)/m.exec(stat)?.[1] ?? 0)
}

/** The directory of the process's control group. */
async function groupOf(pid: number, controller: string): Promise<string> {
  const groups = await readFile(`/proc/${pid}/cgroup`, 'utf8')
  for (const line of groups.split('\n')) {
    const [, controllers = '', path = ''] = line.split(':')
    if (controllers.split(',').includes(controller)) return `/sys/fs/cgroup/${controller}${path}`
  }
  throw new FaultNotApplicable(`no control group of the controller ${controller}`)
}

async function filesLimit(pid: number): Promise<number> {
  const limits = await readFile(`/proc/${pid}/limits`, 'utf8')
  return Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1])
}

async function limitFiles(pid: number, count: number): Promise<void> {
  await run(['prlimit', `--pid=${pid}`, `--nofile=${count}:`])
}

/**
 * Opens an HTTP/2 session to the agent on a new connection. It bypasses the gRPC client, which shares one connection
 * per process.
 */
function session({ socket }: ChaosHost): ClientHttp2Session {
  const opened = openSession('http://starling', { createConnection: () => connect(socket) })
  return opened.on('error', () => undefined)
}

/** Opens more connections than the agent has descriptors left. */
async function connections(host: ChaosHost): Promise<readonly Socket[]> {
  const sockets = Array.from({ length: connectionsMax }, () => connect(host.socket))
  for (const socket of sockets) socket.on('error', () => undefined)
  await sleep(1_000)
  return sockets
}

const together = (
  what: string,
  found: readonly EvidenceThatFaultTookEffect[],
): EvidenceThatFaultTookEffect => ({
  what,
  count: found.every(({ count }) => count > 0) ? found.length : 0,
})
