/**
 * Checks that the operator's security decisions hold:
 * - `locked-out`: no host that has the key of a lock-out, or a later key, admits the stolen host or sends it a packet.
 * - `in-effect`: no host that has enforced a setting stops enforcing it, unless its settings are changed.
 * - `explained`: no host stays unconverged for minutes without naming a problem.
 */

import type { Agent } from '../../src/core/agent/agent.ts'
import { address } from '../../src/core/ip/address.ts'
import type { NodeId } from '../../src/core/records/record.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'
import { clusterKeyFromHex } from '../../src/wire/cluster-key.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { ScenarioAborted } from './invariant-monitor.ts'
import type { StageableSetting } from './stageable-setting.ts'
import { loadOwnRecord } from './stored.ts'
import { remoteHostAddressOf } from './underlay.ts'

const checkIntervalMs = 250
const unexplainedMsMax = 150_000

interface LockOut {
  /** The ids of the keys that must keep the thief out. */
  readonly keyIds: Set<string>
  /** The stolen host, under each identity that the thief has given it. */
  readonly identities: SimulatedHost[]
}

export class DecisionChecker {
  readonly #cluster: SimulatedCluster
  readonly #settings: readonly StageableSetting[]
  readonly #lockOuts: LockOut[] = []
  /**
   * The settings that each host's kernel has enforced since the host's settings were last changed. The number is the
   * kernel's `boots` at the latest check that saw the rules.
   */
  readonly #enforced = new Map<SimulatedHost, Map<StageableSetting, number>>()
  readonly #unconvergedSince = new WeakMap<Agent, Millis>()
  #isChecking = false

  constructor(cluster: SimulatedCluster, settings: readonly StageableSetting[]) {
    this.#cluster = cluster
    this.#settings = settings
  }

  start(): void {
    this.#isChecking = true
    this.#check()
  }

  stop(): void {
    this.#isChecking = false
  }

  recordRotation(key: string): void {
    for (const { keyIds } of this.#lockOuts) keyIds.add(clusterKeyFromHex(key).id)
  }

  /** Returns a function that registers an identity of the stolen host. */
  recordLockOut(key: string): (thief: SimulatedHost) => void {
    const identities: SimulatedHost[] = []
    this.#lockOuts.push({ keyIds: new Set([clusterKeyFromHex(key).id]), identities })
    return (thief) => void identities.push(thief)
  }

  isLockedOut(node: string): boolean {
    return this.#lockOuts.some(({ identities }) =>
      identities.some(({ config }) => config.self === node),
    )
  }

  recordSettingsChange(host: SimulatedHost): void {
    this.#enforced.delete(host)
  }

  #check(): void {
    const cluster = this.#cluster
    if (!this.#isChecking) return
    for (const host of cluster.running) {
      const { agent } = host
      if (!agent) continue
      const view = agent.view()
      const { converged, kernelEqual } = view.convergence
      this.#checkLockOuts(host, view, { isKernelUpToDate: kernelEqual })
      this.#checkSettings(host, view)
      if (converged) this.#unconvergedSince.delete(agent)
      else this.#checkExplanation(host, agent)
    }
    if (cluster.violations.length > 0) throw new ScenarioAborted('decisions')
    cluster.world.after(checkIntervalMs, () => this.#check())
  }

  #checkLockOuts(
    host: SimulatedHost,
    view: AgentView,
    { isKernelUpToDate }: { readonly isKernelUpToDate: boolean },
  ): void {
    const thieves = this.#lockOuts.flatMap(({ keyIds, identities }) =>
      keyIds.has(view.keyIds[0] ?? '') ? identities : [],
    )
    if (thieves.length === 0) return
    const members = new Set<NodeId>(view.nodes.map(({ record }) => record.origin))
    for (const thief of thieves) {
      if (members.has(thief.config.self))
        this.#report('locked-out', host, `it admits ${thief.name}`)
      if (isKernelUpToDate && sendsPacketsTo(host, thief))
        this.#report('locked-out', host, `it sends packets to ${thief.name}`)
    }
  }

  #checkSettings(host: SimulatedHost, view: AgentView): void {
    const enforced = this.#enforced.get(host) ?? new Map<StageableSetting, number>()
    this.#enforced.set(host, enforced)
    for (const setting of this.#settings) {
      if (!setting.isSet(host)) continue
      const isWaiting = view.staged.includes(setting.name)
      if (enforced.has(setting) && isWaiting)
        this.#report('in-effect', host, `${setting.name} waits for the other hosts again`)
      if (!isWaiting && setting.isInKernel(host)) enforced.set(setting, host.kernel.boots)
      else if (!isWaiting && enforced.get(setting) === host.kernel.boots)
        this.#report('in-effect', host, `it has removed the rules of ${setting.name}`)
    }
  }

  #checkExplanation(host: SimulatedHost, agent: Agent): void {
    const { now } = this.#cluster.world
    const since = this.#unconvergedSince.get(agent) ?? now
    this.#unconvergedSince.set(agent, since)
    if (now - since > unexplainedMsMax && agent.view().problems.length === 0)
      this.#report('explained', host, 'it has not converged for minutes, and names no problem')
  }

  #report(checker: string, { name }: SimulatedHost, message: string): void {
    this.#cluster.violations.push({ checker, host: name, message })
  }
}

/** True if the host's kernel would deliver a container's packet to the thief's subnet. */
function sendsPacketsTo(host: SimulatedHost, thief: SimulatedHost): boolean {
  const [from, to] = [host, thief].map((end) => {
    const subnet = loadOwnRecord(end)?.claims[0]?.prefix
    return subnet && address(subnet.family, subnet.last - 1n)
  })
  const target = to && host.kernel.routeTo(to)
  if (!from || !to || !target) return false
  if (target.type === 'encrypted')
    return host.wireguard.routePacket({ from, to }, 'look') === thief.kernel
  const nextHop = remoteHostAddressOf(target)
  return nextHop !== undefined && thief.kernel.hasAddress(nextHop)
}
