/**
 * Faults in an agent's stored state. The disk is full or read-only, or the files are damaged, out of date or from
 * another node.
 */

import { copyFile, cp, mkdir, readFile, rm, statfs, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { poll } from '../../lab/poll.ts'
import { run } from '../../lab/programs.ts'
import type { ChaosHost } from '../chaos-host.ts'
import type { ChaosCluster } from '../site.ts'
import { runningAgentPid } from './agents.ts'
import { type FaultInjector, FaultNotApplicable } from './fault.ts'
import { startLeaseChurn } from './writes.ts'

/** An agent that starts with unusable stored state must exit or report the problem within this time. */
const refusedMs = 10_000
/**
 * How long the agent runs between the backup of its state and the restore. In this time it stores several newer
 * versions of its node record, which makes the backup stale.
 */
const oldMs = 4_000

export const fillDisk: FaultInjector = async ({ host }) => {
  await runningAgentPid(host)
  const filler = join(host.state, 'filler')
  const { bavail, bsize } = await statfs(host.state)
  await writeFile(filler, Buffer.alloc(bavail * bsize)).catch(() => undefined)
  const writing = startLeaseChurn(host)
  return async () => {
    const refused = await writing.stop()
    await rm(filler)
    return { what: 'leases that were refused', count: refused }
  }
}

export const makeDiskReadOnly: FaultInjector = async ({ site, host }) => {
  await stop(site, host)
  await mounted(host, 'ro')
  await site.docker.run('start', host.agent)
  const hadTrouble = await refuses(site, host)
  return async () => {
    await mounted(host, 'rw')
    await again(site, host)
    return { what: 'it could not write', count: hadTrouble ? 1 : 0 }
  }
}

export const corruptStateFiles: FaultInjector = async ({ site, fault, host }) => {
  await stop(site, host)
  const kept = `${host.state}-kept`
  const [file, damage] = choiceOf(fault.share)
  const victim = join(host.state, file)
  await mkdir(kept)
  await copyFile(victim, join(kept, file)).catch(() => {
    throw new FaultNotApplicable(`there is no file ${file}`)
  })
  const other = site.hosts[(host.number + 1) % site.hosts.length] as ChaosHost
  await damage(victim, join(other.state, file))
  await site.docker.run('start', host.agent)
  const hadTrouble = await refuses(site, host)
  return async () => {
    await site.docker.run('stop', '--time', '10', host.agent)
    await copyFile(join(kept, file), victim)
    await rm(kept, { recursive: true })
    await again(site, host)
    return { what: `it said that its file ${file} is no good`, count: hadTrouble ? 1 : 0 }
  }
}

export const restoreOlderStateFiles: FaultInjector = async ({ site, host }) => {
  const kept = `${host.state}-kept`
  const earlier = await incarnationOf(host)
  await stop(site, host)
  await cp(host.state, kept, { recursive: true })
  await site.docker.run('start', host.agent)
  const later = await incarnationOf(host)
  await sleep(oldMs)
  await site.docker.run('stop', '--time', '10', host.agent)
  await site.clearState(host)
  await cp(kept, host.state, { recursive: true })
  await rm(kept, { recursive: true })
  await site.docker.run('start', host.agent)
  return async () => ({ what: 'incarnations that it forgot', count: later - earlier })
}

type Damage = (file: string, others: string) => Promise<void>

const cutOff: Damage = async (file) => {
  const { length } = await readFile(file)
  await truncate(file, length >> 1)
}
const wrongBit: Damage = async (file) => {
  const bytes = await readFile(file)
  const middle = bytes.length >> 1
  bytes[middle] = (bytes[middle] ?? 0) ^ 1
  await writeFile(file, bytes)
}
const anothers: Damage = (file, others) => copyFile(others, file)

function choiceOf(share: number): readonly [string, Damage] {
  const choices = ['own', 'known'].flatMap((file) =>
    [cutOff, wrongBit, anothers].map((damage) => [file, damage] as const),
  )
  return choices[Math.floor(share * choices.length)] ?? ['own', cutOff]
}

async function stop(site: ChaosCluster, host: ChaosHost): Promise<void> {
  await runningAgentPid(host)
  await site.docker.run('stop', '--time', '10', host.agent)
}

async function again(site: ChaosCluster, host: ChaosHost): Promise<void> {
  // Restart explicitly, to bypass Docker's growing backoff for a failing container.
  await site.docker.run('restart', '--time', '10', host.agent)
}

/** Waits for the agent to exit with an error or report a storage problem. Resolves with undefined on timeout. */
function refuses(site: ChaosCluster, host: ChaosHost): Promise<true | undefined> {
  return poll(async () => {
    // Docker reports exit code 0 while the container is running, so any other value means that the agent failed.
    if ((await site.docker.inspect(host.agent, '{{.State.ExitCode}}')) !== '0') return true
    const status = await host.ask('Status').catch(() => undefined)
    return status?.problems.some(({ code }) => /store|state|disk|lease/.test(code))
  }, refusedMs)
}

const incarnationOf = async (host: ChaosHost): Promise<number> =>
  (await host.converged()).incarnation

async function mounted({ state }: ChaosHost, how: 'ro' | 'rw'): Promise<void> {
  await run(['mount', '-o', `remount,${how}`, state])
}
