/**
 * Faults in an agent's stored state. The disk is full or read-only, or the files are damaged, out of date or from
 * another node.
 */

import { copyFile, cp, mkdir, readFile, rm, statfs, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { poll } from '../../lab/poll.ts'
import { run } from '../../lab/programs.ts'
import type { ChaosCluster } from '../chaos-cluster.ts'
import type { ChaosHost } from '../chaos-host.ts'
import { runningAgentPid } from './agents.ts'
import { type FaultInjector, FaultNotApplicable } from './fault.ts'
import { startLeaseChurn } from './lease-churn.ts'

/** An agent that starts with unusable stored state must exit or report the problem within this time. */
const storageFailureTimeoutMs = 10_000
/**
 * How long the agent runs between the backup of its state and the restore. In this time it stores several newer
 * versions of its node record, which makes the backup stale.
 */
const backupAgeMs = 4_000

export const fillDisk: FaultInjector = async ({ host }) => {
  await runningAgentPid(host)
  const filler = join(host.stateDirectory, 'filler')
  const { bavail, bsize } = await statfs(host.stateDirectory)
  await writeFile(filler, Buffer.alloc(bavail * bsize)).catch(() => undefined)
  const writing = startLeaseChurn(host)
  return async () => {
    const refused = await writing.stop()
    await rm(filler)
    return { what: 'leases that were refused', count: refused }
  }
}

export const makeDiskReadOnly: FaultInjector = async ({ cluster, host }) => {
  await stopAgentContainer(cluster, host)
  await remountStateDirectory(host, 'ro')
  await cluster.docker.run('start', host.agentContainerName)
  const hadTrouble = await waitForStorageFailure(cluster, host)
  return async () => {
    await remountStateDirectory(host, 'rw')
    await restartAgentContainer(cluster, host)
    return { what: 'it could not write', count: hadTrouble ? 1 : 0 }
  }
}

export const corruptStateFiles: FaultInjector = async ({ cluster, fault, host }) => {
  await stopAgentContainer(cluster, host)
  const backupDirectory = `${host.stateDirectory}-kept`
  const [file, damage] = chooseCorruption(fault.share)
  const victim = join(host.stateDirectory, file)
  await mkdir(backupDirectory)
  await copyFile(victim, join(backupDirectory, file)).catch(() => {
    throw new FaultNotApplicable(`there is no file ${file}`)
  })
  const other = cluster.hosts[(host.number + 1) % cluster.hosts.length] as ChaosHost
  await damage(victim, join(other.stateDirectory, file))
  await cluster.docker.run('start', host.agentContainerName)
  const hadTrouble = await waitForStorageFailure(cluster, host)
  return async () => {
    await cluster.docker.run('stop', '--time', '10', host.agentContainerName)
    await copyFile(join(backupDirectory, file), victim)
    await rm(backupDirectory, { recursive: true })
    await restartAgentContainer(cluster, host)
    return { what: `it said that its file ${file} is no good`, count: hadTrouble ? 1 : 0 }
  }
}

export const restoreOlderStateFiles: FaultInjector = async ({ cluster, host }) => {
  const backupDirectory = `${host.stateDirectory}-kept`
  const earlier = await incarnationOf(host)
  await stopAgentContainer(cluster, host)
  await cp(host.stateDirectory, backupDirectory, { recursive: true })
  await cluster.docker.run('start', host.agentContainerName)
  const later = await incarnationOf(host)
  await sleep(backupAgeMs)
  await cluster.docker.run('stop', '--time', '10', host.agentContainerName)
  await cluster.clearState(host)
  await cp(backupDirectory, host.stateDirectory, { recursive: true })
  await rm(backupDirectory, { recursive: true })
  await cluster.docker.run('start', host.agentContainerName)
  return async () => ({ what: 'incarnations that it forgot', count: later - earlier })
}

type FileCorruption = (file: string, others: string) => Promise<void>

const truncateToHalf: FileCorruption = async (file) => {
  const { length } = await readFile(file)
  await truncate(file, length >> 1)
}
const flipOneBit: FileCorruption = async (file) => {
  const bytes = await readFile(file)
  const middle = bytes.length >> 1
  bytes[middle] = (bytes[middle] ?? 0) ^ 1
  await writeFile(file, bytes)
}
const copyFromOtherHost: FileCorruption = (file, others) => copyFile(others, file)

function chooseCorruption(share: number): readonly [string, FileCorruption] {
  const choices = ['own', 'known'].flatMap((file) =>
    [truncateToHalf, flipOneBit, copyFromOtherHost].map((damage) => [file, damage] as const),
  )
  return choices[Math.floor(share * choices.length)] ?? ['own', truncateToHalf]
}

async function stopAgentContainer(cluster: ChaosCluster, host: ChaosHost): Promise<void> {
  await runningAgentPid(host)
  await cluster.docker.run('stop', '--time', '10', host.agentContainerName)
}

async function restartAgentContainer(cluster: ChaosCluster, host: ChaosHost): Promise<void> {
  // Restart explicitly, to bypass Docker's growing backoff for a failing container.
  await cluster.docker.run('restart', '--time', '10', host.agentContainerName)
}

/** Waits for the agent to exit with an error or report a storage problem. Resolves with undefined on timeout. */
function waitForStorageFailure(cluster: ChaosCluster, host: ChaosHost): Promise<true | undefined> {
  return poll(async () => {
    // Docker reports exit code 0 while the container is running, so any other value means that the agent failed.
    if ((await cluster.docker.inspect(host.agentContainerName, '{{.State.ExitCode}}')) !== '0')
      return true
    const status = await host.callApi('Status').catch(() => undefined)
    return status?.problems.some(({ code }) => /store|state|disk|lease/.test(code))
  }, storageFailureTimeoutMs)
}

const incarnationOf = async (host: ChaosHost): Promise<number> =>
  (await host.waitForConvergence()).incarnation

async function remountStateDirectory(
  { stateDirectory }: ChaosHost,
  how: 'ro' | 'rw',
): Promise<void> {
  await run(['mount', '-o', `remount,${how}`, stateDirectory])
}
