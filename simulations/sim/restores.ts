/**
 * Storms in which hosts go back in time. The operator rotates keys, locks hosts out, evicts them and stages settings.
 * In between, hosts are restored from backups that were taken at any earlier moment of the same storm.
 */

import type { StoredState } from '../../src/core/vocabulary/effect.ts'
import { type ClusterKeyChange, clusterKeyFromHex } from '../../src/wire/cluster-key.ts'
import { applyKeyChange, createKeyChange, offerOfInvitation } from '../../src/wire/key-history.ts'
import type { SimulatedCluster } from './cluster.ts'
import { DecisionChecker } from './decision-checker.ts'
import { startStoppedHosts } from './faults.ts'
import type { HostSettings, SimulatedHost } from './host.ts'
import {
  copyKeyFile,
  distributeClusterKey,
  evictGoneNodes,
  joinWithInvitation,
  joinWithKey,
  rotateClusterKey,
  switchClusterKey,
} from './keys.ts'
import type { Random } from './random.ts'
import type { Scenario } from './scenario.ts'
import { startWireguardKeepalives } from './sites.ts'
import { type StageableSetting, stagedEncryption } from './stageable-setting.ts'
import { type FaultStormHooks, faultStormScenario } from './storm.ts'

/** The operator's decisions and the restores fall within this time. */
const scriptMs = 120_000
/** A command that the operator runs on all hosts reaches them within this time. */
const rolloutMs = 20_000
const backupIntervalMs = 2_000
/** The time in which an eviction takes effect, and the hosts that waited for it finish their rotation. */
const evictionMs = 75_000
const thiefRejoinIntervalMs = 15_000
const hostsMin = 3

export const restoresScenario = (
  seed: number,
  faultIndexes?: ReadonlySet<number>,
  settings: readonly StageableSetting[] = [stagedEncryption],
): Scenario => ({
  ...faultStormScenario(seed, faultIndexes, (cluster) => new Restores(cluster, settings)),
  name: 'restores',
  guarantee: 'no restore of state or settings undoes a lock-out, or a setting that is in effect',
  nodesMin: 4,
  ...(faultIndexes && { selectionFlags: `--scenario restores --only ${[...faultIndexes].join()}` }),
})

interface Backup {
  readonly state: StoredState
  readonly settings: HostSettings
}

class Restores implements FaultStormHooks {
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  readonly #settings: readonly StageableSetting[]
  readonly #checker: DecisionChecker
  readonly #backups = new Map<SimulatedHost, Backup[]>()
  /** The lines that `starling key rotate` has printed. The last one is the current line. */
  readonly #lines: ClusterKeyChange[] = []
  /** The cluster's keys, oldest first. */
  readonly #keys: string[] = []
  readonly #thieves: SimulatedHost[] = []
  #isLastLineRoutine = false
  #scriptEndsAt = Number.POSITIVE_INFINITY

  constructor(cluster: SimulatedCluster, settings: readonly StageableSetting[]) {
    this.#cluster = cluster
    this.#random = cluster.world.random.fork()
    this.#settings = settings
    this.#checker = new DecisionChecker(cluster, settings)
    this.#keys.push(distributeClusterKey(cluster))
  }

  duringHarmlessFaults(): void {
    this.#takeBackups()
  }

  duringAllFaults(): void {
    const cluster = this.#cluster
    const random = this.#random
    const repeat = (count: number, act: () => void) => {
      for (let done = 0; done < count; done += 1)
        cluster.world.after(random.between(0, scriptMs), act)
    }
    this.#scriptEndsAt = cluster.world.now + scriptMs + 2 * rolloutMs
    if (!cluster.host(0).encryption) startWireguardKeepalives(cluster)
    repeat(random.chance(0.2) ? 12 : random.below(4), () => this.#rotate())
    repeat(1 + random.below(2), () => this.#lockOut())
    repeat(random.below(2), () => this.#evict())
    repeat(2 + random.below(8), () => this.#restoreSome())
    for (const setting of this.#settings)
      cluster.world.after(random.between(0, scriptMs / 2), () =>
        this.#onEachHost((host) => this.#stage(host, setting)),
      )
    this.#checker.start()
  }

  /** Acts as an operator who follows the advice of `starling status`, until all hosts have caught up. */
  afterFaults(): void {
    const cluster = this.#cluster
    cluster.world.runFor(Math.max(0, this.#scriptEndsAt - cluster.world.now))
    for (const host of cluster.hosts) {
      this.#bringKeyUpToDate(host)
      for (const setting of this.#settings) this.#stage(host, setting)
    }
    cluster.world.runFor(rolloutMs)
    cluster.forgetLostEntries()
    evictGoneNodes(cluster, (node) => this.#checker.isLockedOut(node))
    cluster.world.runFor(evictionMs)
  }

  afterRecovery(): void {
    const cluster = this.#cluster
    const current = clusterKeyFromHex(this.#currentKey).id
    for (const host of cluster.hosts) {
      const { name, agent } = host
      const keyIds = agent?.view().keyIds.join()
      cluster.expect(keyIds === current, `it accepts ${keyIds}, not only ${current}`, name)
      for (const setting of this.#settings)
        cluster.expect(setting.isInKernel(host), `it does not enforce ${setting.name}`, name)
    }
    this.#checker.stop()
    for (const thief of this.#thieves) if (thief.isRunning) thief.crash()
  }

  get #currentKey(): string {
    return this.#keys.at(-1) ?? ''
  }

  #takeBackups(): void {
    const { world, hosts } = this.#cluster
    for (const host of hosts) {
      const backups = this.#backups.get(host) ?? []
      this.#backups.set(host, backups)
      backups.push({ state: host.store.load(), settings: host.settings })
    }
    // The cluster hardly changes before the script begins.
    const intervalMs = Number.isFinite(this.#scriptEndsAt) ? backupIntervalMs : rolloutMs
    if (world.now < this.#scriptEndsAt) world.after(intervalMs, () => this.#takeBackups())
  }

  /** Calls `visit` for each host at a random time, unless the host has been replaced or removed by then. */
  #onEachHost(visit: (host: SimulatedHost) => void): void {
    for (const host of this.#cluster.hosts) this.#later(host, rolloutMs, visit)
  }

  #later(host: SimulatedHost, withinMs: number, visit: (host: SimulatedHost) => void): void {
    const cluster = this.#cluster
    cluster.world.after(this.#random.between(0, withinMs), () => {
      if (cluster.hosts.includes(host)) visit(host)
    })
  }

  /** Returns a host with this key on which `starling key rotate` would work. */
  #pickHostToRotate(key: string | undefined): SimulatedHost | undefined {
    const isReady = ({ keyHistory, agent }: SimulatedHost) =>
      key !== undefined &&
      keyHistory?.key === key &&
      agent?.view().keyIds[0] === clusterKeyFromHex(key).id &&
      agent.view().phase === 'in-sync'
    return this.#random.sample(this.#cluster.running.filter(isReady), 1)[0]
  }

  /** Returns a host that the cluster can spare. The first host is everybody's seed. */
  #pickVictim(except?: SimulatedHost): SimulatedHost | undefined {
    const { hosts } = this.#cluster
    const candidates = hosts.slice(1).filter((host) => host !== except)
    return hosts.length > hostsMin ? this.#random.sample(candidates, 1)[0] : undefined
  }

  #rotate(): void {
    const host = this.#pickHostToRotate(this.#currentKey)
    if (!host) return
    this.#distribute(rotateClusterKey(this.#cluster, host))
    this.#isLastLineRoutine = true
  }

  /** Locks out a stolen host. This may happen on a host that has missed the latest routine rotation. */
  #lockOut(): void {
    const cluster = this.#cluster
    const rival = this.#isLastLineRoutine ? this.#pickHostToRotate(this.#keys.at(-2)) : undefined
    const host = rival ?? this.#pickHostToRotate(this.#currentKey)
    const stolen = this.#pickVictim(host)
    if (!host || !stolen) return
    cluster.markStolen(stolen)
    const staleKey = host.keyHistory?.key ?? ''
    const line = rotateClusterKey(cluster, host, [stolen])
    this.#distribute(line)
    this.#isLastLineRoutine = false
    for (const each of cluster.hosts)
      this.#later(each, scriptMs / 2, () => {
        const hasLockOut =
          this.#keys.indexOf(each.keyHistory?.key ?? '') >= this.#keys.indexOf(line.key)
        if (hasLockOut) this.#offerStaleLockOut(each, staleKey, stolen)
      })
    const addThief = this.#checker.recordLockOut(line.key)
    const rejoin = (thief: SimulatedHost, identitiesLeft: number) => {
      addThief(thief)
      this.#thieves.push(thief)
      if (identitiesLeft === 0) return
      cluster.world.after(thiefRejoinIntervalMs, () =>
        rejoin(cluster.restartUnderNewId(thief), identitiesLeft - 1),
      )
    }
    rejoin(stolen, this.#random.below(3))
  }

  /** Gives `host` the line or invitation of a host that still has `staleKey`, and locks out others than `stolen`. */
  #offerStaleLockOut(host: SimulatedHost, staleKey: string, stolen: SimulatedHost): void {
    const { hosts, violations } = this.#cluster
    const random = this.#random
    const others = hosts.filter((each) => each !== host).map(({ config }) => config.self)
    const leaving = random.sample(others, 1 + random.below(others.length))
    const stale = { key: staleKey, changes: [] }
    const keyIds = [clusterKeyFromHex(staleKey).id]
    const line = createKeyChange(stale, {
      random: Buffer.from(random.bytes(32)).toString('hex'),
      keyIds,
      staying: [stolen, ...hosts]
        .map(({ config }) => config.self)
        .filter((node) => !leaving.includes(node)),
      leaving,
    })
    const way = random.chance(0.3) ? 'line' : 'invitation'
    const stillAccepted = random.chance(0.5) ? keyIds : []
    if (way === 'line') switchClusterKey(host, line)
    else joinWithKey(offerOfInvitation(applyKeyChange(stale, line, keyIds), stillAccepted), host)
    if (host.keyHistory?.key === line.key)
      violations.push({
        checker: 'locked-out',
        host: host.name,
        message: `it takes a stale ${way}`,
      })
  }

  /** Gives most hosts the line, or some host's invitation. The operator forgets the others until the storm is over. */
  #distribute(line: ClusterKeyChange): void {
    this.#lines.push(line)
    this.#keys.push(line.key)
    this.#checker.recordRotation(line.key)
    this.#onEachHost((host) => {
      const [source] = this.#random.sample(this.#cluster.running, 1)
      if (source && this.#random.chance(0.3)) joinWithInvitation(source, host)
      if (this.#random.chance(0.9)) switchClusterKey(host, line)
    })
  }

  #evict(): void {
    const cluster = this.#cluster
    const gone = this.#pickVictim()
    if (!gone) return
    cluster.scrap(gone)
    for (const host of this.#random.sample(cluster.hosts, 1))
      this.#later(host, rolloutMs, () => host.command({ type: 'evict', node: gone.config.self }))
  }

  #stage(host: SimulatedHost, setting: StageableSetting): void {
    const cluster = this.#cluster
    if (setting.isSet(host)) return
    setting.set(host, this.#random)
    const { staged = [] } = host.configOverrides
    host.configOverrides = { ...host.configOverrides, staged: [...staged, setting.name] }
    if (!host.isRunning) return
    host.stop()
    startStoppedHosts(cluster, [host])
  }

  #restoreSome(): void {
    const { running } = this.#cluster
    const count = this.#random.chance(0.7) ? 1 : 1 + this.#random.below(running.length)
    for (const host of this.#random.sample(running, count)) this.#restore(host)
  }

  #restore(host: SimulatedHost): void {
    const cluster = this.#cluster
    const random = this.#random
    const [backup] = random.sample(this.#backups.get(host) ?? [], 1)
    const [part] = random.sample(['state', 'settings', 'both'] as const, 1)
    if (!backup) return
    cluster.addTimelineMark(`restore ${part} of ${host.name}`)
    cluster.world.trace.add(`${cluster.world.now} ${host.name} ! restore ${part}`)
    const before = host.settings
    cluster.crash(host)
    if (part !== 'settings') cluster.restoreBackup(host, backup.state)
    if (part !== 'state') {
      host.settings = backup.settings
      this.#checker.recordSettingsChange(host)
    }
    if (random.chance(0.3)) host.kernel.reboot()
    // If the restore has destroyed the only copy of the current key, the operator takes it from the printed line.
    if (!cluster.hosts.some(({ keyHistory }) => keyHistory?.key === this.#currentKey))
      host.keyHistory = before.keyHistory
    if (random.chance(0.5)) this.#bringKeyUpToDate(host)
    else this.#later(host, rolloutMs, () => this.#bringKeyUpToDate(host))
    this.#later(host, rolloutMs / 4, () => startStoppedHosts(cluster, [host]))
  }

  /** Gives the host the current key in one of the three ways that the manual has. */
  #bringKeyUpToDate(host: SimulatedHost): void {
    const cluster = this.#cluster
    const line = this.#lines.at(-1)
    const hasKey = ({ keyHistory }: SimulatedHost) => keyHistory?.key === line?.key
    if (!line || hasKey(host)) return
    const [source] = this.#random.sample(cluster.running.filter(hasKey), 1)
    const [way] = this.#random.sample(['line', 'invitation', 'key file'] as const, 1)
    cluster.world.trace.add(`${cluster.world.now} ${host.name} ! key by ${way}`)
    if (way === 'key file' && !host.isRunning) copyKeyFile(line.key, host)
    else if (way === 'invitation' && source) joinWithInvitation(source, host)
    else switchClusterKey(host, line)
    if (!hasKey(host))
      cluster.violations.push({
        checker: 'way-back',
        host: host.name,
        message: `it refuses the current ${way === 'invitation' && source ? way : 'line'}`,
      })
  }
}
