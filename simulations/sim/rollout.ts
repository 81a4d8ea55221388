/**
 * Storms (runs of random faults) during which the operator rolls out changes host by host: key rotation, locking out a
 * stolen host, and enabling encryption.
 */

import type { NodeId } from '../../src/core/records/record.ts'
import { type ClusterKeyChange, clusterKeyFromHex } from '../../src/wire/cluster-key.ts'
import type { SimulatedCluster } from './cluster.ts'
import { startStoppedHosts } from './faults.ts'
import type { SimulatedHost } from './host.ts'
import { distributeClusterKey, evictGoneNodes, rotateClusterKey, switchClusterKey } from './keys.ts'
import { enableEncryption } from './make-host.ts'
import type { Random } from './random.ts'
import type { Scenario } from './scenario.ts'
import { startWireguardKeepalives } from './sites.ts'
import { type FaultStormHooks, failureReportExpiryMs, faultStormScenario } from './storm.ts'

/** The operator updates all hosts within this time, in random order. */
const rolloutMs = 60_000
const checkIntervalMs = 250
/** How often a simulated thief, who has stolen one of the hosts, tries to rejoin the cluster under a new node id. */
const thiefRejoinIntervalMs = 12_000

export const rolloutUnderFaultsScenario = (
  seed: number,
  faultIndexes?: ReadonlySet<number>,
): Scenario => ({
  ...faultStormScenario(seed, faultIndexes, (cluster) => new Rollout(cluster)),
  name: 'rollout',
  guarantee:
    'in a storm, keys change, a stolen host stays out, and staged encryption never falls back',
  nodesMin: 4,
  ...(faultIndexes && { selectionFlags: `--scenario rollout --only ${[...faultIndexes].join()}` }),
})

class Rollout implements FaultStormHooks {
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  /**
   * The changes to the cluster key so far, oldest first. In a real cluster, `starling key rotate` prints each change
   * as one line of text.
   */
  readonly #keyChanges: ClusterKeyChange[] = []
  /** All node ids that the simulated thief has used. */
  readonly #stolenNodeIds = new Set<NodeId>()
  /** The hosts that have been seen to require encryption. */
  readonly #hostsRequiringEncryption = new Set<SimulatedHost>()
  #stolenHost: SimulatedHost | undefined
  #lockOutKeyChange: ClusterKeyChange | undefined
  #stagesEncryption = false

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
    this.#random = cluster.world.random.fork()
    distributeClusterKey(cluster)
  }

  /**
   * Rotates the cluster key during the phase of harmless faults. One host starts a rotation, or two hosts do so at
   * once. Every resulting key change is then applied to every host.
   */
  duringHarmlessFaults(): void {
    const count = 1 + this.#random.below(2)
    for (const host of this.#random.sample(this.#cluster.hosts, count)) this.#rotateKey(host, [])
    for (const keyChange of this.#keyChanges)
      this.#scheduleOnEachHost((host) => switchClusterKey(host, keyChange))
  }

  duringAllFaults(): void {
    const cluster = this.#cluster
    this.#expectOnlyNewestKey()
    this.#stealAndLockOutHost()
    this.#stagesEncryption = !cluster.host(0).encryption
    if (this.#stagesEncryption) {
      startWireguardKeepalives(cluster)
      this.#scheduleOnEachHost((host) => this.#stageEncryption(host))
    }
    this.#checkPeriodically()
  }

  /**
   * Acts as an operator who follows the advice of `starling status`: completes any key change or encryption rollout on
   * all hosts.
   */
  afterFaults(): void {
    const cluster = this.#cluster
    cluster.world.runFor(rolloutMs)
    for (const host of cluster.hosts) {
      if (this.#lockOutKeyChange) switchClusterKey(host, this.#lockOutKeyChange)
      if (this.#stagesEncryption) this.#stageEncryption(host)
    }
  }

  afterRecovery(): void {
    const cluster = this.#cluster
    evictGoneNodes(cluster)
    cluster.world.runFor(failureReportExpiryMs)
    this.#expectOnlyNewestKey()
    for (const { name, agent } of cluster.hosts)
      cluster.expect(agent?.view().own.wireguard?.isRequired === true, 'it allows plaintext', name)
    if (this.#stolenHost?.isRunning) cluster.crash(this.#stolenHost)
    this.#stolenHost = undefined
  }

  /**
   * Calls `visit` for each host at a random time. The host is looked up only then, because it may have been reinstalled
   * meanwhile.
   */
  #scheduleOnEachHost(visit: (host: SimulatedHost) => void): void {
    const cluster = this.#cluster
    for (const index of cluster.hosts.keys())
      cluster.world.after(this.#random.between(0, rolloutMs), () => visit(cluster.host(index)))
  }

  #rotateKey(host: SimulatedHost, lockedOut: readonly SimulatedHost[]): ClusterKeyChange {
    const keyChange = rotateClusterKey(this.#cluster, host, lockedOut)
    this.#keyChanges.push(keyChange)
    return keyChange
  }

  #stealAndLockOutHost(): void {
    const cluster = this.#cluster
    const stolenHost = cluster.host(cluster.hosts.length - 1)
    cluster.markStolen(stolenHost)
    this.#stolenHost = stolenHost
    this.#stolenNodeIds.add(stolenHost.config.self)
    const [origin = cluster.host(0)] = this.#random.sample(cluster.hosts, 1)
    const keyChange = this.#rotateKey(origin, [stolenHost])
    this.#lockOutKeyChange = keyChange
    this.#scheduleOnEachHost((host) => switchClusterKey(host, keyChange))
    cluster.world.after(thiefRejoinIntervalMs, () => this.#changeThiefIdentity())
  }

  #changeThiefIdentity(): void {
    const cluster = this.#cluster
    if (!this.#stolenHost) return
    this.#stolenHost = cluster.restartUnderNewId(this.#stolenHost)
    this.#stolenNodeIds.add(this.#stolenHost.config.self)
    if (this.#stolenNodeIds.size < 8)
      cluster.world.after(thiefRejoinIntervalMs, () => this.#changeThiefIdentity())
  }

  #stageEncryption(host: SimulatedHost): void {
    const cluster = this.#cluster
    if (host.encryption) return
    enableEncryption(host, { isRequired: true, isRelay: true }, this.#random.bytes(32))
    host.configOverrides = { staged: ['encrypt'] }
    if (!host.isRunning) return
    cluster.crash(host)
    startStoppedHosts(cluster, [host])
  }

  #checkPeriodically(): void {
    const cluster = this.#cluster
    if (!this.#stolenHost) return
    const newest = this.#lockOutKeyChange && clusterKeyFromHex(this.#lockOutKeyChange.key).id
    for (const host of cluster.running) {
      const view = host.agent?.view()
      if (!view) continue
      const isStolen = view.nodes.some(({ record }) => this.#stolenNodeIds.has(record.origin))
      cluster.expect(view.keyIds[0] !== newest || !isStolen, 'the thief is back', host.name)
      const isRequired = view.own.wireguard?.isRequired === true
      cluster.expect(
        isRequired || !this.#hostsRequiringEncryption.has(host),
        'it fell back',
        host.name,
      )
      if (isRequired) this.#hostsRequiringEncryption.add(host)
    }
    if (cluster.violations.length === 0)
      cluster.world.after(checkIntervalMs, () => this.#checkPeriodically())
  }

  #expectOnlyNewestKey(): void {
    const cluster = this.#cluster
    const [newest] = this.#keyChanges
      .toSorted((a, b) => b.serial - a.serial)
      .map(({ key }) => clusterKeyFromHex(key).id)
    for (const { name, agent } of cluster.hosts) {
      const keyIds = agent?.view().keyIds.join()
      cluster.expect(keyIds === newest, `it accepts ${keyIds}, not only ${newest}`, name)
    }
  }
}
