/** The agent's state machine: turns each event into effects, which the runtime performs. */

import type { JoinProgress } from '../gossip/cluster-joiner.ts'
import type { KernelAdapterEvent } from '../host/dataplane.ts'
import { overlaps } from '../ip/prefix.ts'
import type { Uplink } from '../kernel/uplink.ts'
import { hasUnderlayChanged, type NodeId, recordUnlessTombstone } from '../records/record.ts'
import { listsRangesToAvoid, type RecordChange } from '../records/record-map.ts'
import {
  type AgentComponentName,
  AgentContext,
  componentsInRunOrder,
  type ProblemsByTopic,
} from '../step/agent-context.ts'
import { invariant, unreachable } from '../step/invariant.ts'
import type { Millis, Rng } from '../step/rng.ts'
import type { Effect, StoredState, UnsavedState } from '../vocabulary/effect.ts'
import type { AgentEvent } from '../vocabulary/event.ts'
import { buildOwnHealthReport } from '../vocabulary/health.ts'
import type { AgentView } from '../vocabulary/view.ts'
import { createAgentView } from './agent-view.ts'
import { type AgentComponents, type AgentConfig, createAgentComponents } from './components.ts'
import { ConvergenceWatch } from './convergence-watch.ts'
import { type AgentViewForTransport, agentViewForTransport } from './transport-view.ts'

/**
 * The maximum number of component runs (flushes) while handling one event. It guards against components that wake each
 * other in an endless loop.
 */
const flushesPerEventMax = 100

/** Dispatches events to the agent's components, propagates changes between the components, and runs them in order. */
export class Agent {
  readonly transportView: AgentViewForTransport
  readonly #context: AgentContext
  readonly #components: AgentComponents
  readonly #convergence: ConvergenceWatch
  readonly #view: AgentView

  constructor(config: AgentConfig, restored: StoredState, rng: Rng, now: Millis) {
    const problems: ProblemsByTopic = new Map()
    this.#context = new AgentContext(config, rng, now, problems)
    this.#components = createAgentComponents(this.#context, config, restored, {
      onRecordChange: (change) => this.#handleRecordChange(change),
      onJoined: () => this.#handleInitialSyncDone(),
      applyPendingChanges: () => this.#prepareToPublish(),
      ownHealth: ({ describe }) =>
        buildOwnHealthReport(
          this.#view,
          describe,
          (node) => this.#components.records.record(node)?.addresses ?? [],
        ),
    })
    this.#convergence = new ConvergenceWatch(this.#components)
    this.#view = createAgentView(this.#components, problems, this.#convergence)
    this.transportView = agentViewForTransport(this.#components)
    this.#restore(restored)
  }

  /**
   * Handles one event, and returns the effects that the caller must perform, in order. Never throws, whatever the
   * event.
   */
  step(event: AgentEvent, now: Millis): Effect[] {
    this.#context.now = now
    this.#dispatch(event)
    this.#runWokenComponents()
    return this.#context.takeEffects()
  }

  nextDeadline(): { readonly at: Millis; readonly reason: string } {
    return this.#context.nextDeadline()
  }

  view(): AgentView {
    return this.#view
  }

  /** Returns what the agent must store when it stops. Caches are written lazily, and would lose their last minute. */
  unsavedState(): UnsavedState {
    const { store, cache, lists } = this.#components
    return { own: store.unsaved, known: cache.entriesToStore, lists: lists.unsaved }
  }

  get joinProgress(): JoinProgress {
    return this.#components.joiner.progress
  }

  // Dispatching events to components

  #dispatch(event: AgentEvent): void {
    const context = this.#context
    const { liveness, antiEntropy, joiner, identity, finder, dataplane, addresses } =
      this.#components
    context.isKernelAwaited = false
    switch (event.type) {
      case 'started':
        return this.#start()
      case 'deadline':
        liveness.detectSuspension(this.nextDeadline().at)
        this.#components.cluster.recheckContestedPrefixes()
        return context.runDueTimers()
      case 'command':
        return this.#components.commands.execute(event.id, event.command)
      case 'peer-connected':
        return this.#handlePeerConnected(event)
      case 'peer-disconnected':
        return this.#handlePeerDisconnected(event.peer)
      case 'peer-overdue':
        return liveness.handleMissedHeartbeat(event.peer)
      case 'starved':
        antiEntropy.handleCpuStarvation()
        liveness.handleCpuStarvation()
        return finder.prober.handleOverload()
      case 'peer-probed':
        if (event.peer === context.config.self) return identity.handleProbeResult(event.answer)
        finder.prober.handleDialResult(event.peer, event.answer)
        return liveness.handleProbeResult(event.peer, event.answer)
      case 'dialled-back':
        return finder.nat.dialBacks.handleDialResult(event)
      case 'peer-refused':
        return this.#components.admission.handlePeerRefused(event)
      case 'neighbours-found':
        return joiner.handleNeighbours(event.neighbours)
      case 'hosts-listed':
        return joiner.handleHostList(event.hosts)
      case 'self-met':
        return identity.handleCloneSeen(event.address)
      case 'seeds-are-self':
        return joiner.handleSeedsAreSelf()
      case 'gossip-received':
        liveness.recordMessageFrom(event.from)
        return this.#components.receiver.handleGossip(event)
      case 'sync-received': {
        const { peer, message } = event
        liveness.recordMessageFrom(peer)
        if (message.type === 'nat') return finder.nat.handleDialBackReport(peer, message)
        if (message.type === 'path') return finder.prober.responder.handle(peer, message)
        if (message.type === 'survey' || message.type === 'health')
          return this.#components.survey.handle(peer, message)
        if (message.type === 'want-pages' || message.type === 'pages')
          return this.#components.lists.handle(peer, message)
        return antiEntropy.handle(peer, message)
      }
      case 'digest-received':
        liveness.recordMessageFrom(event.peer)
        return antiEntropy.handleDigest(event.peer, event.root)
      case 'kernel-dumped':
        return this.#handleKernelDump(event)
      case 'kernel-unreadable':
      case 'kernel-changed':
      case 'kernel-overrun':
      case 'routes-applied':
      case 'next-hops-looked-up':
      case 'usage-looked-up':
      case 'reconciled':
      case 'firewall-changed':
        return this.#handleKernelEvent(event)
      case 'activity-read':
        return dataplane.resources.activity.handleActivityRead(event)
      case 'probe-echoed':
        return finder.prober.handleProbeReply(event)
      case 'probes-blocked':
        return finder.prober.tester.recordSendFailure(event.probes, event.error)
      case 'probes-overrun':
        return finder.prober.handleOverload()
      case 'uplink-located':
        return this.#handleUplinkLocated(event.uplink)
      case 'own-persisted':
        return this.#handleOwnStatePersisted(event.error)
      case 'lists-persisted':
        return this.#components.lists.handleWriteFinished(event.error)
      case 'leases-persisted':
        return addresses.ipam.handleWriteResult(event.error)
      case 'containers-inspected':
        return addresses.leaks.handleInspectionResults(event.answers)
      case 'addresses-probed':
        return addresses.leaks.handleProbeResult(event.silent)
      case 'bridge-scanned':
        return addresses.unleased.handleScanResult(event.scan)
      case 'problem-reported':
        this.#components.cache.handleProblemReport(event.report)
        return this.#components.reports.handleProblemReport(event.report)
      default:
        // Pass all other events to the optional features. If the cases above miss a core event, this call fails to
        // compile.
        for (const feature of this.#components.features) feature.handle(event)
    }
  }

  // The methods below pass each change on to the components that it affects.

  #handleRecordChange(change: RecordChange): void {
    const { cluster, cache, antiEntropy, liveness, features, sponsor, finder, dataplane } =
      this.#components
    const { evictions, members, receiver, peers, overlay, rotation } = this.#components
    const { node, before, after } = change
    cluster.handleRecordChange(change)
    cache.handleRecordChange(change)
    if (before === after) return
    antiEntropy.handleRecordChange(change)
    this.#components.lists.handleRecordChange(change)
    rotation.handleRecordChange(change)
    liveness.handleRecordChange(change)
    for (const feature of features) feature.handleRecordChange(change)
    sponsor.handleRecordChange(change)
    if (
      listsRangesToAvoid(recordUnlessTombstone(before)) ||
      listsRangesToAvoid(recordUnlessTombstone(after))
    )
      this.#context.wake('claims')
    finder.handleRecordChange(change)
    dataplane.handleRecordChange(change)
    if (node === this.#context.config.self) return this.#context.wake('subnets')
    if (evictions.pending.has(node)) evictions.cancelEviction(node)
    members.handleRecordChange(change)
    const isRestarted = before?.body.version.incarnation !== after?.body.version.incarnation
    if (isRestarted || hasUnderlayChanged(change)) finder.nat.handleRecordChange(change)
    receiver.handleRecordChange(change)
    if (!recordUnlessTombstone(after)) peers.forget(node)
    else if (!recordUnlessTombstone(before) && peers.has(node)) antiEntropy.reportClockSkew()
    overlay.handleRecordChange(change)
  }

  /**
   * Called once this node knows enough about the cluster to claim a subnet, publish its record and remove stale routes.
   */
  #handleInitialSyncDone(): void {
    const { keptAddresses, liveness, dataplane, rotation } = this.#components
    rotation.retireUnneededKeys()
    // Now that the node records are current, check whether previous owners of our subnet still use any of its
    // addresses.
    keptAddresses.markRecordsChanged()
    liveness.handleInitialSync()
    // Apply pending changes to node records before allowing kernel routes to be removed. Otherwise a route that a node
    // has just announced could be removed as stale.
    this.#evaluateChangedPrefixes()
    if (this.#context.phase === 'in-sync') dataplane.allowRemovals()
    else dataplane.removeRoutes()
  }

  #handlePeerConnected(event: Extract<AgentEvent, { type: 'peer-connected' }>): void {
    const { peer, address, certificate, keyId } = event
    const {
      liveness,
      overlay,
      identity,
      joiner,
      admission,
      sponsor,
      antiEntropy,
      finder,
      own,
      dataplane,
    } = this.#components
    liveness.handlePeerConnected(peer, address)
    overlay.handleConnect()
    identity.handleConnect()
    joiner.handleConnect()
    admission.handlePeerAdmitted(peer, address, certificate)
    this.#components.rotation.gate.handleConnect(peer, keyId)
    this.#context.note({ code: 'peer-connected', peer, address })
    // Offer free subnets to the peer before anti-entropy starts, because a joining peer chooses its subnet as soon as
    // anti-entropy ends.
    sponsor.handleConnect(peer)
    antiEntropy.handleConnect(peer)
    this.#components.lists.handlePeerConnected()
    finder.handlePeerConnected(peer)
    if (own.uplink.nextHops.length === 0) dataplane.locateUplink()
  }

  #handlePeerDisconnected(peer: NodeId): void {
    const { admission, liveness, antiEntropy, receiver, sponsor, overlay, finder } =
      this.#components
    admission.handleDisconnect(peer)
    this.#components.rotation.gate.handleDisconnect(peer)
    liveness.handlePeerDisconnected(peer)
    antiEntropy.handleDisconnect(peer)
    receiver.handleDisconnect(peer)
    sponsor.handleDisconnect(peer)
    this.#components.lists.handlePeerDisconnected(peer)
    overlay.handleDisconnect(peer)
    finder.nat.handlePeerDisconnected(peer)
    this.#context.note({ code: 'peer-disconnected', peer })
  }

  #handleUplinkLocated(uplink: Uplink): void {
    const { publisher, dataplane, own, identity, admission } = this.#components
    publisher.updateUplink(uplink)
    dataplane.router.setUplink(uplink.ifindex, own.underlay)
    dataplane.wake()
    identity.handleUplinkLocated(uplink)
    admission.checkOpenAdmission()
  }

  #handleKernelEvent(event: KernelAdapterEvent): void {
    this.#components.dataplane.handle(event)
    for (const feature of this.#components.features) feature.handleKernelChange?.()
  }

  #handleKernelDump(event: Extract<AgentEvent, { type: 'kernel-dumped' }>): void {
    const { dataplane, unleased } = this.#components
    const isFirst = !this.#context.isMet('kernel')
    this.#handleKernelEvent(event)
    if (isFirst) unleased.start(dataplane.router.locals.subnetsWithContainers)
  }

  #handleOwnStatePersisted(error: string | undefined): void {
    const { store, publisher, dataplane, staged } = this.#components
    store.handleWriteFinished(error)
    staged.applySavedSettings()
    if (error === undefined) publisher.handleStateStored()
    this.#context.wake('claims', 'subnets')
    if (this.#context.phase === 'left') dataplane.wake()
  }

  // The methods below run the agent's components.

  /**
   * Runs the components that were scheduled with `context.wake`. A component runs once even if it was woken several
   * times. While running, it may wake components that come later in the run order.
   */
  #runWokenComponents(): void {
    let component = this.#context.takeScheduledComponent()
    for (let flushes = 0; component; flushes += 1) {
      invariant(flushes < flushesPerEventMax, 'the components come to rest')
      this.#runComponent(component)
      component = this.#context.takeScheduledComponent()
    }
  }

  #runComponent(component: AgentComponentName): void {
    const { publisher, claimant, liveness, antiEntropy, finder, addresses } = this.#components
    const { isReady } = this.#context
    switch (component) {
      case 'record':
        return isReady ? publisher.schedulePublish() : undefined
      case 'cluster':
        return this.#evaluateChangedPrefixes()
      case 'claims':
        // Wait until our subnet claims are published before advancing them. An unpublished claim has not been checked
        // for conflicts.
        return isReady && publisher.isFullyPublished ? claimant.advanceClaims() : undefined
      case 'liveness':
        finder.relays.scheduleSelection()
        return liveness.flush()
      case 'keeping':
        return addresses.keptAddresses.flush()
      case 'digest':
        return antiEntropy.flush()
      case 'subnets':
        return addresses.updateServedSubnets()
      case 'lists':
        return this.#components.lists.flush()
      case 'leases':
        addresses.flush()
        for (const feature of this.#components.features) feature.flush()
        return
      case 'features':
        for (const feature of this.#components.features) feature.handleConditionsChange?.()
        return
      case 'routing':
        return this.#components.dataplane.flush()
      case 'host':
        this.#components.dataplane.flushResources()
        return this.#components.commands.flush()
      case 'paths':
        finder.relays.scheduleSelection()
        for (const feature of this.#components.features) feature.handlePathChange?.()
        return finder.prober.flush()
      case 'own-state':
        return this.#components.store.flush()
      default:
        return unreachable(component)
    }
  }

  #evaluateChangedPrefixes(): void {
    const { cluster, publisher, dataplane, features, claimant, keptAddresses } = this.#components
    const { prefixes, haveVotesChanged } = cluster.flush()
    if (haveVotesChanged) publisher.scheduleVotePublish()
    if (prefixes.length === 0) return
    dataplane.reselect(prefixes)
    for (const feature of features) feature.handleTopologyChange(prefixes)
    const { pools } = this.#context.config
    if (!prefixes.some((prefix) => pools.some((pool) => overlaps(pool.prefix, prefix)))) return
    const isConcerned = claimant.isAffectedBy(prefixes)
    if (isConcerned) this.#context.wake('claims', 'subnets')
    if (isConcerned || keptAddresses.hasKeptAddressesIn(prefixes))
      keptAddresses.markRecordsChanged()
  }

  #prepareToPublish(): void {
    // If this node was evicted by mistake, the cluster considers its subnets free. Claim them again before another
    // node does.
    this.#components.claimant.renewFreedClaims()
    this.#evaluateChangedPrefixes()
    this.#components.keptAddresses.flush()
  }

  /** Restores the state that the agent stored before it restarted, without publishing it. */
  #restore(restored: StoredState): void {
    const { cache, admission, rotation, cluster, liveness } = this.#components
    const { witnessed = [], observed = [] } = recordUnlessTombstone(restored.own.entry) ?? {}
    cache.restore(
      restored,
      ({ entry: { body }, remainMs }) =>
        !!admission.reasonToRefuseEntry(body, remainMs) ||
        rotation.gate.refusesStoredEntry(body, remainMs),
    )
    this.#evaluateChangedPrefixes()
    cluster.holderTracker.restore(witnessed, this.#context.now)
    liveness.restoreFailureReports(observed)
    this.#context.takeEffects()
  }

  #start(): void {
    const { store, admission, dataplane, ipam, overlay, antiEntropy, identity } = this.#components
    store.markChanged()
    admission.start()
    dataplane.start()
    ipam.start()
    this.#components.lists.start()
    overlay.recomputeIn(0)
    antiEntropy.start()
    identity.start()
    this.#convergence.sample()
    this.#context.wake(...componentsInRunOrder)
  }
}
