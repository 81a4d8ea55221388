/**
 * Executes a fault schedule. In each round it injects and repairs the faults, waits for the cluster to recover, and
 * then watches for further route changes.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { LabConsole } from '../lab/lab-console.ts'
import { monotonicNow } from '../lab/observer.ts'
import type { ChaosCluster, ConvergenceWaitResult } from './chaos-cluster.ts'
import { FaultNotApplicable } from './faults/fault.ts'
import { faultInjectors } from './faults/faults.ts'
import { faultDefinitionOf } from './plan/catalogue.ts'
import type { ChaosSchedule, FaultRound, ScheduledFault } from './plan/schedule.ts'

const quietPeriodMs = 5_000

export class ScheduleRunner {
  readonly #cluster: ChaosCluster
  readonly #screen: LabConsole

  constructor(cluster: ChaosCluster, screen: LabConsole) {
    this.#cluster = cluster
    this.#screen = screen
  }

  async run({ rounds }: ChaosSchedule): Promise<void> {
    for (const round of rounds) await this.#runRound(round)
  }

  async #runRound({ number, forMs, faults }: FaultRound): Promise<void> {
    const { report } = this.#cluster
    this.#screen.title(`round ${number}: ${faults.length} faults within ${formatSeconds(forMs)}`)
    report({ type: 'round', number, atMs: monotonicNow() })
    await Promise.all(faults.map((fault) => this.#injectAndRepair(fault)))
    const mendedAtMs = monotonicNow()
    await this.#reattachContainers(faults)
    const { rightAtMs, wrong } = await this.#waitForRecovery(faults, mendedAtMs)
    if (rightAtMs !== undefined) await this.#cluster.mesh.checkLeases(monotonicNow())
    report({ type: 'settled', round: number, mendedAtMs, rightAtMs, wrong })
    if (rightAtMs === undefined) return this.#screen.failure(`not right: ${wrong.join('; ')}`)
    this.#screen.success(
      `every kernel was right ${formatSeconds(Math.max(0, rightAtMs - mendedAtMs))} after the last fault was mended`,
    )
    const before = this.#cluster.changes
    await sleep(quietPeriodMs)
    report({ type: 'quiet', round: number, changes: this.#cluster.changes - before })
  }

  /**
   * Waits for the cluster to recover. After some faults, agents deliberately keep reporting a problem for a while.
   * These problems do not count towards the recovery time, but must clear within their own time limit.
   */
  async #waitForRecovery(
    faults: readonly ScheduledFault[],
    mendedAtMs: number,
  ): Promise<ConvergenceWaitResult> {
    const lingering = faults.flatMap(({ name }) => faultDefinitionOf(name).lingeringProblems ?? [])
    const settled = await this.#cluster.waitForRecovery({
      ignoredProblems: lingering.flatMap(({ codes }) => codes),
    })
    if (lingering.length === 0 || settled.rightAtMs === undefined) return settled
    const endMs = mendedAtMs + Math.max(...lingering.map(({ gracePeriodMs }) => gracePeriodMs))
    const later = await this.#cluster.waitForRecovery({ timeoutMs: endMs - monotonicNow() })
    return later.rightAtMs === undefined ? later : settled
  }

  async #injectAndRepair(fault: ScheduledFault): Promise<void> {
    const { report, hosts } = this.#cluster
    const victims = fault.hosts.flatMap((number) => hosts[number] ?? [])
    const [host] = victims
    await sleep(fault.atMs)
    if (!host) return
    const whom =
      victims.length > 3 ? `${victims.length} hosts` : victims.map(({ name }) => name).join(' ')
    // Take the time before injecting the fault, because packets may be lost from that moment on.
    const atMs = monotonicNow()
    const kind = faultDefinitionOf(fault.name)
    const forgetLeases = () => {
      if (kind.agentImpact === 'lost')
        for (const each of victims) this.#cluster.mesh.forgetLeases(each)
    }
    try {
      forgetLeases()
      const repair = await faultInjectors[fault.name]({
        cluster: this.#cluster,
        fault,
        hosts: victims,
        host,
      })
      report({ type: 'begun', fault: fault.id, atMs, bittenAtMs: monotonicNow() })
      this.#screen.event(`#${fault.id}`, `${fault.name} ${whom}: ${kind.description}`)
      await sleep(Math.max(0, fault.forMs - (monotonicNow() - atMs)))
      const sinceMs = monotonicNow()
      const witness = await repair()
      forgetLeases()
      report({ type: 'mended', fault: fault.id, sinceMs, atMs: monotonicNow(), witness })
      this.#screen.event(`#${fault.id}`, `mended; ${witness.what}: ${witness.count}`)
    } catch (error) {
      if (!(error instanceof FaultNotApplicable)) throw error
      report({ type: 'skipped', fault: fault.id, why: error.message })
      this.#screen.event(`#${fault.id}`, `${fault.name} ${whom} skipped: ${error.message}`)
    }
  }

  /** Reattaches the containers that lost their subnet, namespace or bridge, as a container runtime would. */
  async #reattachContainers(faults: readonly ScheduledFault[]): Promise<void> {
    const numbers = new Set(
      faults
        .filter(({ name }) => faultDefinitionOf(name).breaksContainerNetwork)
        .flatMap((fault) => fault.hosts),
    )
    for (const number of numbers) {
      const host = this.#cluster.hosts[number]
      if (!host) continue
      await host.waitForConvergence()
      await host.attachContainers()
      this.#cluster.mesh.updateTargets(host)
    }
  }
}

const formatSeconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`
