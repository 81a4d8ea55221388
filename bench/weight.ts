/**
 * Measures the CPU time of a start and of a changed record, in units of a fixed amount of work that runs beside them. So
 * the figures hold on other machines. The smallest result counts, because other load only adds to it.
 */

import { execFileSync, spawn } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { LabHost } from '../simulations/lab/host.ts'
import { childPidsOf, preciseCpuTimeMs } from '../simulations/lab/processes.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { noObserver, withCluster } from './cluster.ts'

/** In units. A quarter above what was measured, so that half as much again fails. */
const startMax = 5.6
const changeMax = 4.5

const changesPerRound = 30
/** Two speakers take turns, so that each one's changes are far enough apart to be published one by one. */
const changeMs = 75

/** V8 optimizes at different moments in each run, which costs as much as what is measured. */
const flags = ['--max-semi-space-size=1', '--no-opt', '--no-maglev', '--single-threaded']

export const weight: Benchmark = async ({ quick, program: executable }) => {
  const least = async (round: () => Promise<number>): Promise<number[]> => {
    const weights: number[] = []
    // The first round compiles the code for the others.
    while (weights.length <= (quick ? 1 : 8)) weights.push(await round())
    return [Math.min(...weights.slice(1))]
  }
  const figures = await withCluster(3, async ({ lab, hosts }) => {
    const program = join(lab.directory, 'starling')
    const command = [process.execPath, ...flags, executable, '"$@"'].join(' ')
    await mkdir(lab.directory, { recursive: true })
    await writeFile(program, `#!/bin/sh\nexec ${command}\n`, { mode: 0o755 })
    let unit = Number.POSITIVE_INFINITY
    const start = async () => {
      unit = Math.min(unit, unitMs(), unitMs())
      const host = await lab.addHost()
      await host.startAgent([], program)
      await host.waitForNote('claim-confirmed')
      const ms = cpuOf(host)
      await host.stopAgent()
      return ms / unit
    }
    const starts = await least(start)

    const seed = hosts[0]?.address ?? ''
    for (const host of hosts) await host.startAgent(['--seed', seed], program)
    for (const host of hosts) {
      await host.waitForNote('claim-confirmed')
      await host.callApi('Status', { wait: true, timeoutMs: 30_000 }, 35_000)
    }
    const [listener, ...speakers] = hosts as [LabHost, ...LabHost[]]
    // Wakes as often as the listener does, so that both suffer alike when other programs use the CPU's caches.
    const metronome = spawn(process.execPath, [...flags, '--eval', beats], { stdio: 'ignore' })
    const change = async () => {
      const used = () => [cpuOf(listener), preciseCpuTimeMs(metronome.pid ?? 0)] as const
      const [before, beatsBefore] = used()
      for (let count = 0; count < changesPerRound; count += 1) {
        const place = count % speakers.length
        const call = count % (2 * speakers.length) === place ? 'Announce' : 'Withdraw'
        await speakers[place]?.callApi(call, { prefix: `192.168.${place}.0/24` })
        await pause(changeMs)
      }
      const [after, beatsAfter] = used()
      return (after - before) / (beatsAfter - beatsBefore)
    }
    try {
      return [
        figure('a start, in units', 'count', starts, { goal: { medianMax: startMax } }),
        figure('a change, in units', 'count', await least(change), {
          goal: { medianMax: changeMax },
        }),
      ]
    } finally {
      metronome.kill('SIGKILL')
    }
  })
  return { figures: figures ?? [], notes: figures ? [] : [noObserver] }
}

/** Includes the processes that the agent has started. */
function cpuOf({ agentPid = 0 }: LabHost): number {
  return [agentPid, ...childPidsOf(agentPid)].reduce((sum, pid) => sum + preciseCpuTimeMs(pid), 0)
}

/** Does what agents do most: creates objects, strings and bytes, and looks them up. */
const work = `
  const seen = new Map()
  const work = (count) => {
    for (let i = 0; i < count; i += 1) {
      const record = JSON.parse(JSON.stringify({ id: 'node' + (i % 997), seq: i, prefix: [172, 16, i & 255, 0] }))
      seen.set(record.id, { ...record, bytes: Buffer.from(record.id + record.prefix.join('.')) })
    }
  }`

const beats = `${work}; setInterval(() => work(150), ${changeMs})`

/** The CPU time of a Node process that starts and does this work. */
function unitMs(): number {
  const code = `${work}; work(20_000); const { user, system } = process.cpuUsage(); console.log(user + system)`
  const words = [...flags, '--eval', code]
  return Number(execFileSync(process.execPath, words, { encoding: 'utf8' })) / 1_000
}
