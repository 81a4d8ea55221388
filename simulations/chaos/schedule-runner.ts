/**
 * Executes a fault schedule. In each round it injects and repairs the faults, waits for the cluster to recover, and
 * then watches for further route changes.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { monotonicNow } from '../lab/observer.ts'
import type { LabConsole } from '../lab/screen.ts'
import { FaultNotApplicable } from './faults/fault.ts'
import { faultInjectors } from './faults/faults.ts'
import { faultDefinitionOf } from './plan/catalogue.ts'
import type { ChaosSchedule, FaultRound, ScheduledFault } from './plan/schedule.ts'
import type { ChaosCluster, ConvergenceWaitResult } from './site.ts'

const quietMs = 5_000

export class ScheduleRunner {
  readonly #site: ChaosCluster
  readonly #screen: LabConsole

  constructor(site: ChaosCluster, screen: LabConsole) {
    this.#site = site
    this.#screen = screen
  }

  async play({ rounds }: ChaosSchedule): Promise<void> {
    for (const round of rounds) await this.#round(round)
  }

  async #round({ number, forMs, faults }: FaultRound): Promise<void> {
    const { report } = this.#site
    this.#screen.title(`round ${number}: ${faults.length} faults within ${seconds(forMs)}`)
    report({ type: 'round', number, atMs: monotonicNow() })
    await Promise.all(faults.map((fault) => this.#fault(fault)))
    const mendedAtMs = monotonicNow()
    await this.#reattachContainers(faults)
    const { rightAtMs, wrong } = await this.#settle(faults, mendedAtMs)
    if (rightAtMs !== undefined) await this.#site.mesh.checkLeases(monotonicNow())
    report({ type: 'settled', round: number, mendedAtMs, rightAtMs, wrong })
    if (rightAtMs === undefined) return this.#screen.bad(`not right: ${wrong.join('; ')}`)
    this.#screen.good(
      `every kernel was right ${seconds(Math.max(0, rightAtMs - mendedAtMs))} after the last fault was mended`,
    )
    const before = this.#site.changes
    await sleep(quietMs)
    report({ type: 'quiet', round: number, changes: this.#site.changes - before })
  }

  /**
   * Waits for the cluster to recover. After some faults, agents deliberately keep reporting a problem for a while.
   * These problems do not count towards the recovery time, but must clear within their own time limit.
   */
  async #settle(
    faults: readonly ScheduledFault[],
    mendedAtMs: number,
  ): Promise<ConvergenceWaitResult> {
    const lingering = faults.flatMap(({ name }) => faultDefinitionOf(name).lingering ?? [])
    const settled = await this.#site.settle({ except: lingering.flatMap(({ codes }) => codes) })
    if (lingering.length === 0 || settled.rightAtMs === undefined) return settled
    const endMs = mendedAtMs + Math.max(...lingering.map(({ forMs }) => forMs))
    const later = await this.#site.settle({ withinMs: endMs - monotonicNow() })
    return later.rightAtMs === undefined ? later : settled
  }

  async #fault(fault: ScheduledFault): Promise<void> {
    const { report, hosts } = this.#site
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
      if (kind.agents === 'lost') for (const each of victims) this.#site.mesh.forgetLeases(each)
    }
    try {
      forgetLeases()
      const fix = await faultInjectors[fault.name]({
        site: this.#site,
        fault,
        hosts: victims,
        host,
      })
      report({ type: 'begun', fault: fault.id, atMs, bittenAtMs: monotonicNow() })
      this.#screen.event(`#${fault.id}`, `${fault.name} ${whom}: ${kind.what}`)
      await sleep(Math.max(0, fault.forMs - (monotonicNow() - atMs)))
      const sinceMs = monotonicNow()
      const witness = await fix()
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
        .filter(({ name }) => faultDefinitionOf(name).takesContainer)
        .flatMap((fault) => fault.hosts),
    )
    for (const number of numbers) {
      const host = this.#site.hosts[number]
      if (!host) continue
      await host.converged()
      await host.attachContainers()
      this.#site.mesh.sendAll(host)
    }
  }
}

const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`
