/**
 * Storms (runs of random faults) during which the operator rolls out changes host by host: key rotation, locking out a
 * stolen host, and enabling encryption.
 */

import type { NodeId } from '../../src/core/records/record.ts'
import { type ClusterKeyChange, createClusterKey } from '../../src/wire/cluster-key.ts'
import type { SimulatedCluster } from './cluster.ts'
import { startStoppedHosts } from './faults.ts'
import type { SimulatedHost } from './host.ts'
import { distributeClusterKey, rotateClusterKey, switchClusterKey } from './keys.ts'
import { enableEncryption } from './make-host.ts'
import type { Random } from './random.ts'
import type { Scenario } from './scenario.ts'
import { startWireguardKeepalives } from './sites.ts'
import { type FaultStormHooks, failureReportExpiryMs, faultStormScenario } from './storm.ts'

/** The operator updates all hosts within this time, in random order. */
const rolloutMs = 60_000
const checkMs = 250
/** How often a simulated thief, who has stolen one of the hosts, tries to rejoin the cluster under a new node id. */
const thiefMs = 12_000

export const rolloutUnderFaultsScenario = (seed: number, only?: ReadonlySet<number>): Scenario => ({
  ...faultStormScenario(seed, only, (swarm) => new Rollout(swarm)),
  name: 'rollout',
  promise:
    'in a storm, keys change, a stolen host stays out, and staged encryption never falls back',
  nodesMin: 4,
  ...(only && { chosenBy: `--scenario rollout --only ${[...only].join()}` }),
})

class Rollout implements FaultStormHooks {
  readonly #swarm: SimulatedCluster
  readonly #random: Random
  /**
   * The changes to the cluster key so far, oldest first. In a real cluster, `starling key rotate` prints each change
   * as one line of text.
   */
  readonly #lines: ClusterKeyChange[] = []
  /** All identities of the stolen host. */
  readonly #stolen = new Set<NodeId>()
  /** The hosts that have been seen to require encryption. */
  readonly #requiring = new Set<SimulatedHost>()
  #thief: SimulatedHost | undefined
  #lockOut: ClusterKeyChange | undefined
  #stagesEncryption = false

  constructor(swarm: SimulatedCluster) {
    this.#swarm = swarm
    this.#random = swarm.world.random.fork()
    distributeClusterKey(swarm)
  }

  /**
   * Rotates the cluster key during the phase of harmless faults. One host starts a rotation, or two hosts do so at
   * once. Every resulting key change is then applied to every host.
   */
  duringHarmlessFaults(): void {
    const count = 1 + this.#random.below(2)
    for (const host of this.#random.sample(this.#swarm.hosts, count)) {
      this.#rotate(host, [])
      // Advance the clock just enough to give the two rotations different serial numbers, but too little for either
      // host to hear from the other.
      this.#swarm.world.runFor(0.01)
    }
    for (const line of this.#lines) this.#visitAll((host) => switchClusterKey(host, line))
  }

  duringAllFaults(): void {
    const swarm = this.#swarm
    this.#expectOneKey()
    this.#steal()
    this.#stagesEncryption = !swarm.host(0).encryption
    if (this.#stagesEncryption) {
      startWireguardKeepalives(swarm)
      this.#visitAll((host) => this.#stageEncryption(host))
    }
    this.#check()
  }

  /**
   * Acts as an operator who follows the advice of `starling status`: completes any key change or encryption rollout on
   * all hosts.
   */
  afterFaults(): void {
    const swarm = this.#swarm
    swarm.world.runFor(rolloutMs)
    for (const host of swarm.hosts) {
      if (this.#lockOut) switchClusterKey(host, this.#lockOut)
      if (this.#stagesEncryption) this.#stageEncryption(host)
    }
  }

  atEnd(): void {
    const swarm = this.#swarm
    const present = new Set(swarm.hosts.map(({ config }) => config.self))
    for (const host of swarm.running) {
      const { problems = [], nodes = [] } = host.agent?.view() ?? {}
      const absent = problems.flatMap((each) =>
        each.code === 'key-rotating' ? each.absent.map(({ id }) => id) : [],
      )
      const gone = nodes.map(({ record }) => record.origin).filter((node) => !present.has(node))
      for (const node of [...absent, ...gone]) host.command({ type: 'evict', node })
    }
    swarm.world.runFor(failureReportExpiryMs)
    this.#expectOneKey()
    for (const { name, agent } of swarm.hosts)
      swarm.expect(agent?.view().own.wireguard?.isRequired === true, 'it allows plaintext', name)
    if (this.#thief?.isRunning) swarm.crash(this.#thief)
    this.#thief = undefined
  }

  /**
   * Calls `visit` for each host at a random time. The host is looked up only then, because it may have been reinstalled
   * meanwhile.
   */
  #visitAll(visit: (host: SimulatedHost) => void): void {
    const swarm = this.#swarm
    for (const index of swarm.hosts.keys())
      swarm.world.after(this.#random.between(0, rolloutMs), () => visit(swarm.host(index)))
  }

  #rotate(host: SimulatedHost, leaving: readonly SimulatedHost[]): ClusterKeyChange {
    const line = rotateClusterKey(this.#swarm, host, leaving)
    this.#lines.push(line)
    return line
  }

  #steal(): void {
    const swarm = this.#swarm
    const thief = swarm.host(swarm.hosts.length - 1)
    swarm.disown(thief)
    this.#thief = thief
    this.#stolen.add(thief.config.self)
    const [origin = swarm.host(0)] = this.#random.sample(swarm.hosts, 1)
    const line = this.#rotate(origin, [thief])
    this.#lockOut = line
    this.#visitAll((host) => switchClusterKey(host, line))
    swarm.world.after(thiefMs, () => this.#changeIdentity())
  }

  #changeIdentity(): void {
    const swarm = this.#swarm
    if (!this.#thief) return
    this.#thief = swarm.impersonate(this.#thief)
    this.#stolen.add(this.#thief.config.self)
    if (this.#stolen.size < 8) swarm.world.after(thiefMs, () => this.#changeIdentity())
  }

  #stageEncryption(host: SimulatedHost): void {
    const swarm = this.#swarm
    if (host.encryption) return
    enableEncryption(host, { isRequired: true, isRelay: true }, this.#random.bytes(32))
    host.nextStart = { staged: ['encrypt'] }
    if (!host.isRunning) return
    swarm.crash(host)
    startStoppedHosts(swarm, [host])
  }

  #check(): void {
    const swarm = this.#swarm
    if (!this.#thief) return
    const newest = this.#lockOut && createClusterKey(this.#lockOut.key).id
    for (const host of swarm.running) {
      const view = host.agent?.view()
      if (!view) continue
      const isStolen = view.nodes.some(({ record }) => this.#stolen.has(record.origin))
      swarm.expect(view.keyIds[0] !== newest || !isStolen, 'the thief is back', host.name)
      const isRequired = view.own.wireguard?.isRequired === true
      // Once a host requires encryption, it must keep doing so. The exception is a host restored from a backup, which
      // may predate the requirement. Restored hosts are exempt from the record version check, so `isExempt` identifies
      // them.
      const mayForget = swarm.referee.versions.isExempt(host.config.self)
      swarm.expect(isRequired || mayForget || !this.#requiring.has(host), 'it fell back', host.name)
      if (isRequired) this.#requiring.add(host)
    }
    if (swarm.violations.length === 0) swarm.world.after(checkMs, () => this.#check())
  }

  #expectOneKey(): void {
    const swarm = this.#swarm
    const [newest] = this.#lines.slice(-1).map(({ key }) => createClusterKey(key).id)
    for (const { name, agent } of swarm.hosts) {
      const keyIds = agent?.view().keyIds.join()
      swarm.expect(keyIds === newest, `it accepts ${keyIds}, not only ${newest}`, name)
    }
  }
}
