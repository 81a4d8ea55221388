/** Finds the other nodes, and decides when this node knows enough to take part in the cluster. */

import type { KeyRotation } from '../admission/key-rotation.ts'
import { seedMatchesMultiaddr } from '../codes/causes.ts'
import type { InitialSyncEndReason } from '../codes/nodes.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { HostInventory } from '../liveness/host-inventory.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { ReportedProblems } from '../step/reported-problems.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { DiscoveredHost, InventoryHost, ProblemReport } from '../vocabulary/event.ts'

/**
 * How long to wait before dialling a discovered host that is not a cluster member. A new host normally joins by itself
 * during the wait. A host that does not join is in a separate partition, which the dial merges with ours.
 */
const nonMemberDialDelayMs = 5_000
/**
 * After the join timeout expires, this node keeps waiting as long as another node might still answer. It checks at
 * this interval whether to stop waiting.
 */
const joinRecheckIntervalMs = 500

export interface ClusterJoinerDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly reports: ReportedProblems
  readonly inventory: HostInventory
  readonly rotation: KeyRotation
}

export type JoinProgress =
  | { readonly state: 'waiting' }
  /** Other hosts are known to exist, so the node keeps waiting beyond its timeout rather than start alone. */
  | { readonly state: 'held' }
  | { readonly state: 'in-sync'; readonly by: InitialSyncEndReason; readonly at: Millis }

export class ClusterJoiner {
  progress: JoinProgress = { state: 'waiting' }
  readonly #context: AgentContext
  readonly #deps: ClusterJoinerDeps
  readonly #joinTimer: Timer
  readonly #nonMemberDialTimer: Timer
  readonly #postponedSyncTimer: Timer
  readonly #onInSync: () => void
  /** Why the initial sync would be complete, if this node did not wait for the hosts to restart with a new key. */
  #postponedSync: InitialSyncEndReason = 'peer'
  #discoveredHosts: readonly DiscoveredHost[] = []
  /** The hosts that this node dials. They were discovered on the LAN or listed in the orchestrator's inventory. */
  #dialTargets: readonly DiscoveredHost[] = []
  #discoveryStartedAt: Millis | undefined
  /** True if this node knew other nodes in its previous run. */
  #knewOthersBeforeRestart = false
  /**
   * True if this is a new node under an orchestrator such as Kubernetes. It then uses the orchestrator's list of hosts
   * to find an existing cluster.
   */
  #joinsThroughInventory = false
  #areSeedsSelf = false
  /**
   * True if the join timeout was extended to let a connected peer finish synchronizing with us. It is extended only
   * once, so that a silent peer cannot block this node.
   */
  #hasWaitedForPeer = false

  /**
   * `onInSync` is called once this node has synchronized with the cluster. From then on it may claim subnets, publish
   * its record, and remove stale routes.
   */
  constructor(context: AgentContext, deps: ClusterJoinerDeps, onInSync: () => void) {
    this.#context = context
    this.#deps = deps
    this.#onInSync = onInSync
    this.#joinTimer = context.createTimer('join', () => this.#handleJoinTimeout())
    this.#postponedSyncTimer = context.createTimer('join', () =>
      this.completeInitialSync(this.#postponedSync),
    )
    this.#nonMemberDialTimer = context.createTimer('seek', () => this.#dialNonMembers())
  }

  get neighbourCount(): number {
    return this.#discoveredHosts.length
  }

  start(): void {
    if (this.#context.isInSync) return
    const {
      self,
      hasSeeds,
      isDiscoveryEnabled,
      isFounder,
      hasInventory = false,
      timing,
    } = this.#context.config
    this.#knewOthersBeforeRestart = this.#deps.records
      .records()
      .some(({ origin }) => origin !== self)
    this.#joinsThroughInventory = hasInventory && !this.#deps.records.record(self)
    if (hasSeeds || this.#joinsThroughInventory) this.#joinTimer.dueIn(timing.joinTimeoutMs)
    else if (isDiscoveryEnabled && !isFounder) this.#joinTimer.dueIn(timing.discoveryMs)
    else this.completeInitialSync('no-seeds')
    if (this.#joinsThroughInventory) this.#completeSyncIfFirstNode()
  }

  /**
   * Called when every seed address turns out to be this node's own, which is common on a cluster's first host. A
   * restarted node still waits for the peers that it knew before.
   */
  handleSeedsAreSelf(): void {
    this.#areSeedsSelf = true
    this.#completeSyncIfFirstNode()
  }

  handleHostList(hosts: readonly InventoryHost[]): void {
    this.#deps.inventory.handleHostList(hosts)
    this.#completeSyncIfFirstNode()
    this.#updateDialTargets()
  }

  /**
   * True if the problem can be ignored, because it is about a seed host that has left the cluster or has been locked
   * out of it.
   */
  isFormerSeed({ code, subject, heard }: ProblemReport): boolean {
    const { records, inventory, rotation } = this.#deps
    const isLockedOut = code === 'handshake-failed' && rotation.hasRotated
    // We assume that an unreachable seed has left the cluster, unless it was discovered on the LAN (`heard`) or the
    // orchestrator still lists it.
    const isSilent = (code === 'seed-unreachable' || code === 'seed-unresolvable') && !heard
    if (!(isLockedOut || isSilent) || inventory.hasAddress(subject)) return false
    if (!this.#hasKnownOthers) return false
    const addresses = records.records().flatMap((record) => record.addresses)
    return !addresses.some((address) => seedMatchesMultiaddr(subject, address))
  }

  /**
   * True if this node has ever been in a cluster with other nodes. Either it has another node's record, or a key
   * rotation listed it as a member (`wasOnRoster`). Records alone are not enough, because a rotation may erase them.
   */
  get #hasKnownOthers(): boolean {
    const { records, rotation } = this.#deps
    return rotation.wasOnRoster || records.knowsOtherThan(this.#context.config.self)
  }

  handleConnect(): void {
    this.#context.reportProblems('alone')
  }

  /** Called when nodes have joined, left or changed their addresses. */
  handleMembershipChange(): void {
    this.#deps.reports.refreshShownProblems()
    if (this.#isLastMember) this.#context.reportProblems('alone')
  }

  /**
   * True if this node is the cluster's last member, because all others have left or were evicted. No peer can then
   * answer its attempt to join.
   */
  get #isLastMember(): boolean {
    const { self } = this.#context.config
    const { members } = this.#deps.records
    return members.every((node) => node === self) && this.#hasKnownOthers
  }

  completeInitialSync(by: InitialSyncEndReason): void {
    if (by === 'peer' && !this.#deps.peers.hasCaughtUp) {
      this.#deps.peers.hasCaughtUp = true
      this.#context.wake('features')
    }
    if (this.#context.isInSync) return
    const { config, now, startedAt } = this.#context
    const { joinTimeoutMs } = config.timing
    if (this.#deps.rotation.gate.awaitsMembersOfFormerKey && now < startedAt + joinTimeoutMs) {
      this.#postponedSync = by
      return this.#postponedSyncTimer.dueIn(joinRecheckIntervalMs)
    }
    this.progress = { state: 'in-sync', by, at: now }
    this.#context.markMet('cluster')
    this.#joinTimer.dueAt(Number.POSITIVE_INFINITY)
    this.#context.reportProblems('join-held')
    if (by === 'timeout' && this.#deps.peers.size === 0 && !this.#isLastMember) {
      this.#context.reportProblems('alone', { code: 'joined-alone', waitedMs: joinTimeoutMs })
    }
    this.#context.note({ code: 'in-sync', by })
    this.#onInSync()
    this.#updateDialTargets()
  }

  #handleJoinTimeout(): void {
    const { joinTimeoutMs } = this.#context.config.timing
    // Keep waiting to join until this node meets the cluster's admission requirements, because peers ignore it until
    // then.
    if (!this.#context.isMet('admission')) return this.#joinTimer.dueIn(joinTimeoutMs)
    const isAwaitingInventory =
      this.#joinsThroughInventory && this.#deps.inventory.isAwaitingFirstList
    if (isAwaitingInventory || this.#shouldWaitForDiscovery())
      return this.#joinTimer.dueIn(joinRecheckIntervalMs)
    if (this.#deps.peers.size === 0 || this.#hasWaitedForPeer) return this.#tryStartingAlone()
    this.#hasWaitedForPeer = true
    this.#joinTimer.dueIn(joinTimeoutMs)
  }

  /**
   * Restarts the join timeout, because this node may have just become authorized. Until now, its peers were ignoring
   * it.
   */
  restartJoinTimeout(): void {
    const { config, now, isInSync } = this.#context
    if (!isInSync && (config.hasSeeds || this.#dialTargets.length > 0))
      this.#joinTimer.dueAt(now + config.timing.joinTimeoutMs)
  }

  /**
   * Starts or updates the discovery of other nodes on the uplink's LAN, if discovery is enabled. Called after every
   * check of the uplink.
   */
  updateDiscovery({ name: link, nextHops }: Uplink): void {
    if (!this.#context.config.isDiscoveryEnabled) return
    if (nextHops.length > 0) this.#discoveryStartedAt ??= this.#context.now
    this.#context.emit({ type: 'discover', link, nextHops })
  }

  handleNeighbours(discoveredHosts: readonly DiscoveredHost[]): void {
    this.#discoveredHosts = discoveredHosts
    this.#updateDialTargets()
  }

  /**
   * Dials each discovered address that no cluster member has published. A member's IPv6 link-local address is not
   * published, so we dial it once to learn which node it belongs to.
   */
  #dialNonMembers(): void {
    const members = new Set(this.#deps.records.records().flatMap(({ addresses }) => addresses))
    const strangers = this.#hostsInOtherPartitions()
    this.#setDialTargets([
      ...this.#discoveredHosts.filter((each) => !members.has(toMultiaddr(each))),
      ...strangers,
    ])
    if (strangers.length > 0) this.#scheduleNonMemberDial()
  }

  #updateDialTargets(): void {
    if (!this.#context.isInSync)
      return this.#setDialTargets([...this.#discoveredHosts, ...this.#deps.inventory.seeds()])
    // Stop dialling hosts that have disappeared. Do not dial newly discovered hosts yet, because they may join the
    // cluster by themselves.
    const places = new Set(
      [...this.#discoveredHosts, ...this.#hostsInOtherPartitions()].map(toMultiaddr),
    )
    this.#setDialTargets(this.#dialTargets.filter((each) => places.has(toMultiaddr(each))))
    this.#scheduleNonMemberDial()
  }

  /**
   * Finds hosts that must be in another partition of the cluster. The orchestrator lists them as ready for containers,
   * yet this node does not know them.
   */
  #hostsInOtherPartitions(): DiscoveredHost[] {
    if (!this.#context.config.hasInventory) return []
    return this.#deps.inventory.pickServingHosts(
      new Set(this.#deps.records.records().map(({ name }) => name)),
    )
  }

  #scheduleNonMemberDial(): void {
    const { config, rng } = this.#context
    if (config.isDiscoveryEnabled || config.hasInventory)
      this.#nonMemberDialTimer.dueIn(nonMemberDialDelayMs * (1 + rng()))
  }

  #completeSyncIfFirstNode(): void {
    const { hasSeeds, isDiscoveryEnabled, timing } = this.#context.config
    if (this.#knewOthersBeforeRestart || this.#context.isInSync) return
    if (
      this.#joinsThroughInventory &&
      (this.#deps.inventory.isAwaitingFirstList || this.#deps.inventory.seeds().length > 0)
    )
      return
    if (this.#areSeedsSelf) this.completeInitialSync('seeds-are-self')
    else if (hasSeeds || !this.#joinsThroughInventory) return
    else if (isDiscoveryEnabled) this.#joinTimer.dueIn(timing.discoveryMs)
    else this.completeInitialSync('no-seeds')
  }

  #setDialTargets(neighbours: readonly DiscoveredHost[]): void {
    const before = this.#dialTargets.map(toMultiaddr)
    this.#dialTargets = neighbours
    if (neighbours.map(toMultiaddr).join() === before.join()) return
    this.#context.emit({ type: 'seek', neighbours })
  }

  /**
   * True while a node without seeds should keep waiting for a cluster: either discovery has only just started, or a
   * discovered node is still being dialled. The wait is limited to `joinTimeoutMs`.
   */
  #shouldWaitForDiscovery(): boolean {
    const { config, now, startedAt } = this.#context
    const { joinTimeoutMs, discoveryMs } = config.timing
    if (config.hasSeeds || now - startedAt >= joinTimeoutMs) return false
    if (this.#discoveryStartedAt === undefined || now - this.#discoveryStartedAt < discoveryMs)
      return true
    const failing = this.#deps.reports
      .activeWithCodes('handshake-failed')
      .filter(({ heard }) => heard)
    return this.#discoveredHosts.length > failing.length
  }

  /**
   * Starts this node on its own, because no other node answered before the join timeout.
   *
   * If a cluster seems to be running, the node keeps waiting instead, because on its own it might claim a subnet that
   * is in use. Either of these indicates a running cluster:
   * - a seed (a host to join through) is reachable but fails the handshake;
   * - the orchestrator lists a host as ready for containers.
   */
  #tryStartingAlone(): void {
    const { config } = this.#context
    // A seed that fails the handshake keeps this node from starting alone. Ignore hosts found by LAN discovery
    // (`heard`), so that a stranger on the LAN cannot block our startup by answering discovery queries.
    const failing = this.#deps.reports.activeWithCodes('handshake-failed', 'not-admitted')
    const answering = failing.flatMap((report) =>
      report.heard || this.isFormerSeed(report) ? [] : [report.subject],
    )
    const serving = this.#joinsThroughInventory
      ? this.#deps.inventory.pickServingHosts().map(({ address }) => address)
      : []
    const seeds = [...new Set([...answering, ...serving])].sort()
    if (seeds.length === 0) {
      const isFirst = !config.hasSeeds && this.#dialTargets.length === 0
      return this.completeInitialSync(isFirst ? 'nobody-heard' : 'timeout')
    }
    this.progress = { state: 'held' }
    this.#context.reportProblems('join-held', { code: 'join-held', seeds })
    this.#joinTimer.dueIn(config.timing.joinTimeoutMs)
  }
}

/** Formats a host's address and port as a multiaddr, the form in which node records list addresses. */
const toMultiaddr = ({ address, port }: DiscoveredHost): string =>
  `/ip${address.includes(':') ? 6 : 4}/${address}/tcp/${port}`
