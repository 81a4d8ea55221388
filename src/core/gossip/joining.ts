/** Finds the other nodes, and decides when this node knows enough to take part in the cluster. */

import type { KeyRotation } from '../admission/key-rotation.ts'
import { isDialledBy } from '../codes/causes.ts'
import type { InSyncBy } from '../codes/nodes.ts'
import type { ListedHost, Neighbour, ProblemReport } from '../event.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { Inventory } from '../liveness/inventory.ts'
import type { Peers } from '../records/peers.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { Context } from '../step/context.ts'
import type { ReportedProblems } from '../step/reported-problems.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

/**
 * Gives newcomers time to join and to become known through others. Without this delay a whole cluster would dial them
 * at once. A node that is still unknown afterwards is in a separate part of the cluster.
 */
const seekAfterMs = 5_000
/** Applies while somebody may still answer. */
const recheckMs = 500

export interface JoiningWorld {
  readonly records: RecordMap
  readonly peers: Peers
  readonly reports: ReportedProblems
  readonly inventory: Inventory
  readonly rotation: KeyRotation
}

export type JoinProgress =
  | { readonly state: 'waiting' }
  /** Other hosts are known to exist, so the node keeps waiting beyond its timeout rather than start alone. */
  | { readonly state: 'held' }
  | { readonly state: 'in-sync'; readonly by: InSyncBy; readonly at: Millis }

export class Joining {
  progress: JoinProgress = { state: 'waiting' }
  readonly #context: Context
  readonly #world: JoiningWorld
  readonly #joinTimer: Timer
  readonly #seekTimer: Timer
  readonly #entered: () => void
  #neighbours: readonly Neighbour[] = []
  /** The neighbours and listed hosts that this node dials. */
  #sought: readonly Neighbour[] = []
  #discoversAt: Millis | undefined
  /** This node knew others when it last ran. */
  #remembersOthers = false
  /** This node has never had a record, and the inventory shows whether a cluster exists. */
  #asksInventory = false
  #areSeedsSelf = false
  /** The timeout was put off for a connected peer. That happens once, so that a mute one cannot hold this node. */
  #hasWaitedForPeer = false

  /** `entered` is called once enough is known to claim, to publish and to remove routes that nobody announces. */
  constructor(context: Context, world: JoiningWorld, entered: () => void) {
    this.#context = context
    this.#world = world
    this.#entered = entered
    this.#joinTimer = context.timer('join', () => this.#timeout())
    this.#seekTimer = context.timer('seek', () => this.#seek())
  }

  get neighbourCount(): number {
    return this.#neighbours.length
  }

  start(): void {
    if (this.#context.isInSync) return
    const { self, seeded, discovers, hasInventory = false, timing } = this.#context.config
    this.#remembersOthers = this.#world.records.records().some(({ origin }) => origin !== self)
    this.#asksInventory = hasInventory && !this.#world.records.record(self)
    if (seeded || this.#asksInventory) this.#joinTimer.dueIn(timing.joinTimeoutMs)
    else if (discovers) this.#joinTimer.dueIn(timing.discoveryMs)
    else this.enter('no-seeds')
    if (this.#asksInventory) this.#enterIfFirst()
  }

  /** The first host of a cluster is often the seed of all others. When it returns, it must wait for them. */
  seedsAreSelf(): void {
    this.#areSeedsSelf = true
    this.#enterIfFirst()
  }

  hostsListed(hosts: readonly ListedHost[]): void {
    this.#world.inventory.listed(hosts)
    this.#enterIfFirst()
    this.#review()
  }

  /**
   * True for a seed that does not answer and is not missed: this node has found its cluster, and no node of it has that
   * address. A seed that has left looks like that for good. So does a locked-out host, which fails the handshake.
   */
  isFormerSeed({ code, subject, heard }: ProblemReport): boolean {
    const { records, inventory, rotation } = this.#world
    const isLockedOut = code === 'handshake-failed' && rotation.hasRotated
    // Discovery and the inventory name only hosts that are there.
    const isSilent = (code === 'seed-unreachable' || code === 'seed-unresolvable') && !heard
    if (!(isLockedOut || isSilent) || inventory.hasAddress(subject)) return false
    if (!this.#hasKnownOthers) return false
    const addresses = records.records().flatMap((record) => record.addresses)
    return !addresses.some((address) => isDialledBy(subject, address))
  }

  /** A node that was locked out leaves no tombstone. */
  get #hasKnownOthers(): boolean {
    const { records, rotation } = this.#world
    return rotation.wasOnRoster || records.knowsOtherThan(this.#context.config.self)
  }

  connected(): void {
    this.#context.report('alone')
  }

  /** Called when nodes have come, gone or moved. */
  membersChanged(): void {
    this.#world.reports.review()
    if (this.#isLast) this.#context.report('alone')
  }

  /** True if all other nodes have left or were evicted, so that nobody is there to answer. */
  get #isLast(): boolean {
    const { self } = this.#context.config
    const { members } = this.#world.records
    return members.every((node) => node === self) && this.#hasKnownOthers
  }

  enter(by: InSyncBy): void {
    if (this.#context.isInSync) return
    const { joinTimeoutMs } = this.#context.config.timing
    this.progress = { state: 'in-sync', by, at: this.#context.now }
    this.#context.markMet('cluster')
    this.#joinTimer.dueAt(Number.POSITIVE_INFINITY)
    this.#context.report('join-held')
    if (by === 'timeout' && this.#world.peers.size === 0 && !this.#isLast) {
      this.#context.report('alone', { code: 'joined-alone', waitedMs: joinTimeoutMs })
    }
    this.#context.note({ code: 'in-sync', by })
    this.#entered()
    this.#review()
  }

  #timeout(): void {
    const { joinTimeoutMs } = this.#context.config.timing
    // Other nodes do not answer a node that is not admitted.
    if (!this.#context.isMet('admission')) return this.#joinTimer.dueIn(joinTimeoutMs)
    const isBlind = this.#asksInventory && this.#world.inventory.isAwaited
    if (isBlind || this.#maySomebodyAnswer()) return this.#joinTimer.dueIn(recheckMs)
    if (this.#world.peers.size === 0 || this.#hasWaitedForPeer) return this.#enterAlone()
    this.#hasWaitedForPeer = true
    this.#joinTimer.dueIn(joinTimeoutMs)
  }

  /** Called when this node may have become admitted. The nodes that it dials get the full time to answer. */
  waitAgain(): void {
    const { config, now, isInSync } = this.#context
    if (!isInSync && (config.seeded || this.#sought.length > 0))
      this.#joinTimer.dueAt(now + config.timing.joinTimeoutMs)
  }

  /** Called whenever the uplink was checked. */
  discover({ name: link, nextHops }: Uplink): void {
    if (!this.#context.config.discovers) return
    if (nextHops.length > 0) this.#discoversAt ??= this.#context.now
    this.#context.emit({ type: 'discover', link, nextHops })
  }

  handleNeighbours(neighbours: readonly Neighbour[]): void {
    this.#neighbours = neighbours
    this.#review()
  }

  /**
   * Members are dialled by the nodes that watch them. On an IPv6-only LAN, members are found under link-local
   * addresses, which records do not contain. Each of those is dialled once and then left alone if it is a member.
   */
  #seek(): void {
    const members = new Set(this.#world.records.records().flatMap(({ addresses }) => addresses))
    const strangers = this.#strangers()
    this.#dial([...this.#neighbours.filter((each) => !members.has(dialable(each))), ...strangers])
    if (strangers.length > 0) this.#seekSoon()
  }

  #review(): void {
    if (!this.#context.isInSync)
      return this.#dial([...this.#neighbours, ...this.#world.inventory.seeds()])
    // Stops dialling nodes that have gone. A newcomer may still join without help.
    const places = new Set([...this.#neighbours, ...this.#strangers()].map(dialable))
    this.#dial(this.#sought.filter((each) => places.has(dialable(each))))
    this.#seekSoon()
  }

  /** Returns hosts that serve containers without being members: they are in a separate part of the cluster. */
  #strangers(): Neighbour[] {
    if (!this.#context.config.hasInventory) return []
    return this.#world.inventory.serving(
      new Set(this.#world.records.records().map(({ name }) => name)),
    )
  }

  #seekSoon(): void {
    const { config, rng } = this.#context
    if (config.discovers || config.hasInventory) this.#seekTimer.dueIn(seekAfterMs * (1 + rng()))
  }

  #enterIfFirst(): void {
    const { seeded, discovers, timing } = this.#context.config
    if (this.#remembersOthers || this.#context.isInSync) return
    if (
      this.#asksInventory &&
      (this.#world.inventory.isAwaited || this.#world.inventory.seeds().length > 0)
    )
      return
    if (this.#areSeedsSelf) this.enter('seeds-are-self')
    else if (seeded || !this.#asksInventory) return
    else if (discovers) this.#joinTimer.dueIn(timing.discoveryMs)
    else this.enter('no-seeds')
  }

  #dial(neighbours: readonly Neighbour[]): void {
    const before = this.#sought.map(dialable)
    this.#sought = neighbours
    if (neighbours.map(dialable).join() === before.join()) return
    this.#context.emit({ type: 'seek', neighbours })
  }

  /**
   * True while a node without seeds should keep waiting: until discovery has run long enough, and while a discovered
   * node fails the handshake. It never waits longer than for a seed.
   */
  #maySomebodyAnswer(): boolean {
    const { config, now, startedAt } = this.#context
    const { joinTimeoutMs, discoveryMs } = config.timing
    if (config.seeded || now - startedAt >= joinTimeoutMs) return false
    if (this.#discoversAt === undefined || now - this.#discoversAt < discoveryMs) return true
    const failing = this.#world.reports.of('handshake-failed').filter(({ heard }) => heard)
    return this.#neighbours.length > failing.length
  }

  /**
   * Called if nobody answered in time. The node starts alone, unless a seed answers but fails the handshake, or a
   * listed host serves: then a cluster exists, and this node might claim a subnet that another node has.
   */
  #enterAlone(): void {
    const { config } = this.#context
    // Anybody on the LAN can answer discovery, so that alone must not delay the start beyond the normal waiting time.
    const failing = this.#world.reports.of('handshake-failed', 'not-admitted')
    const answering = failing.flatMap((report) =>
      report.heard || this.isFormerSeed(report) ? [] : [report.subject],
    )
    const serving = this.#asksInventory
      ? this.#world.inventory.serving().map(({ address }) => address)
      : []
    const seeds = [...new Set([...answering, ...serving])].sort()
    if (seeds.length === 0) {
      const isFirst = !config.seeded && this.#sought.length === 0
      return this.enter(isFirst ? 'nobody-heard' : 'timeout')
    }
    this.progress = { state: 'held' }
    this.#context.report('join-held', { code: 'join-held', seeds })
    this.#joinTimer.dueIn(config.timing.joinTimeoutMs)
  }
}

/** The format that records use. */
const dialable = ({ address, port }: Neighbour): string =>
  `/ip${address.includes(':') ? 6 : 4}/${address}/tcp/${port}`
