/** The agent's state machine: turns each event into effects, which the runtime performs. */

import { createAgentView } from './agent-view.ts'
import type { Effect, StoredState } from './effect.ts'
import type { AgentEvent } from './event.ts'
import type { JoinProgress } from './gossip/joining.ts'
import { buildOwnHealthReport } from './health.ts'
import { overlaps } from './ip/prefix.ts'
import type { Uplink } from './kernel/uplink.ts'
import { type AgentComponents, type AgentConfig, createAgentComponents } from './parts.ts'
import {
  hasUnderlayChanged,
  haveOnlyContainerListsChanged,
  type NodeId,
  recordUnlessTombstone,
} from './records/record.ts'
import { canAffectSubnetChoice, type RecordChange } from './records/record-map.ts'
import {
  AgentContext,
  type AgentPartName,
  agentPartsInRunOrder,
  type ProblemsByTopic,
} from './step/context.ts'
import { invariant, unreachable } from './step/invariant.ts'
import type { Millis, Rng } from './step/rng.ts'
import { type AgentViewForTransport, agentViewForTransport } from './transport-view.ts'
import type { AgentView } from './view.ts'

/**
 * The maximum number of component runs (flushes) while handling one event. It guards against components that wake each
 * other in an endless loop.
 */
const flushesMax = 100

/**
 * Dispatches events to the agent's components (parts), propagates changes between them, and defines the order in which
 * they run.
 */
export class Agent {
  readonly forTransport: AgentViewForTransport
  readonly #context: AgentContext
  readonly #parts: AgentComponents
  readonly #view: AgentView

  constructor(config: AgentConfig, restored: StoredState, rng: Rng, now: Millis) {
    const problems: ProblemsByTopic = new Map()
    this.#context = new AgentContext(config, rng, now, problems)
    this.#parts = createAgentComponents(this.#context, config, restored, {
      changed: (change) => this.#changed(change),
      entered: () => this.#enteredSync(),
      settle: () => this.#settleContents(),
      ownHealth: ({ describe }) =>
        buildOwnHealthReport(
          this.#view,
          describe,
          (node) => this.#parts.records.record(node)?.addresses ?? [],
        ),
    })
    this.#view = createAgentView(this.#parts, problems)
    this.forTransport = agentViewForTransport(this.#parts)
    this.#restore(restored)
  }

  /**
   * Handles one event, and returns the effects that the caller must perform, in order. Never throws, whatever the
   * event.
   */
  step(event: AgentEvent, now: Millis): Effect[] {
    this.#context.now = now
    this.#dispatch(event)
    this.#flush()
    return this.#context.takeEffects()
  }

  nextDeadline(): { readonly at: Millis; readonly reason: string } {
    return this.#context.nextDeadline()
  }

  view(): AgentView {
    return this.#view
  }

  get joinProgress(): JoinProgress {
    return this.#parts.joining.progress
  }

  // Dispatching events to components

  #dispatch(event: AgentEvent): void {
    const context = this.#context
    const { liveness, comparison, joining, identity, finder, kernel, addresses } = this.#parts
    context.from = undefined
    context.isByGossip = event.type === 'gossip-received'
    context.isKernelAwaited = false
    switch (event.type) {
      case 'started':
        return this.#start()
      case 'deadline':
        liveness.noticePause(this.nextDeadline().at)
        this.#parts.cluster.timePassed()
        return context.runDue()
      case 'command':
        return this.#parts.commands.perform(event.id, event.command)
      case 'peer-connected':
        return this.#peerConnected(event)
      case 'peer-disconnected':
        return this.#peerDisconnected(event.peer)
      case 'peer-overdue':
        return liveness.overdue(event.peer)
      case 'starved':
        comparison.starved()
        liveness.starved()
        return finder.prober.overrun()
      case 'peer-probed':
        if (event.peer === context.config.self) return identity.probed(event.answer)
        finder.prober.dialled(event.peer, event.answer)
        return liveness.probed(event.peer, event.answer)
      case 'dialled-back':
        return finder.nat.dialBacks.answered(event)
      case 'peer-refused':
        return this.#parts.admission.peerRefused(event)
      case 'neighbours-found':
        return joining.handleNeighbours(event.neighbours)
      case 'hosts-listed':
        return joining.hostsListed(event.hosts)
      case 'self-met':
        return identity.met(event.address)
      case 'seeds-are-self':
        return joining.seedsAreSelf()
      case 'gossip-received':
        context.from = event.from
        liveness.received(event.from)
        return this.#parts.receiver.gossip(event)
      case 'sync-received': {
        const { peer, message } = event
        context.from = peer
        liveness.received(peer)
        if (message.type === 'nat') return finder.nat.handle(peer, message)
        if (message.type === 'path') return finder.prober.responder.handle(peer, message)
        if (message.type === 'survey' || message.type === 'health')
          return this.#parts.survey.handle(peer, message)
        if (message.type === 'want-pages' || message.type === 'pages')
          return this.#parts.lists.handle(peer, message)
        return comparison.handle(peer, message)
      }
      case 'digest-received':
        liveness.received(event.peer)
        return comparison.handleDigest(event.peer, event.root)
      case 'kernel-dumped':
        return this.#kernelDumped(event)
      case 'kernel-unreadable':
      case 'kernel-changed':
      case 'kernel-overrun':
      case 'routes-applied':
      case 'next-hops-looked-up':
      case 'usage-looked-up':
      case 'reconciled':
      case 'firewall-changed':
        return kernel.handle(event)
      case 'activity-read':
        return kernel.resources.activity.read(event)
      case 'probe-echoed':
        return finder.prober.echoed(event)
      case 'probes-blocked':
        return finder.prober.tester.blocked(event.probes, event.error)
      case 'probes-overrun':
        return finder.prober.overrun()
      case 'uplink-located':
        return this.#uplinkLocated(event.uplink)
      case 'own-persisted':
        return this.#ownPersisted(event.error)
      case 'lists-persisted':
        return this.#parts.lists.persisted(event.error)
      case 'leases-persisted':
        return addresses.ipam.persisted(event.error)
      case 'containers-inspected':
        return addresses.leaks.inspected(event.answers)
      case 'addresses-probed':
        return addresses.leaks.probed(event.silent)
      case 'bridge-scanned':
        return addresses.unleased.scanned(event.scan)
      case 'problem-reported':
        this.#parts.cache.reported(event.report)
        return this.#parts.reports.reported(event.report)
      default:
        // Pass all other events to the optional features. If the cases above miss a core event, this call fails to
        // compile.
        for (const part of this.#parts.features) part.handle(event)
    }
  }

  // The methods below pass each change on to the components that it affects.

  #changed(change: RecordChange): void {
    const { cluster, cache, comparison, liveness, features, sponsor, finder, kernel } = this.#parts
    const { endings, members, receiver, peers, overlay, rotation } = this.#parts
    const { node, before, after } = change
    cluster.changed(change)
    cache.changed(change)
    if (before === after) return
    comparison.changed(haveOnlyContainerListsChanged(change) ? 'lists' : 'more')
    this.#parts.lists.changed(change)
    rotation.changed(change)
    liveness.changed(change)
    for (const part of features) part.changed(change)
    sponsor.changed(change)
    if (
      canAffectSubnetChoice(recordUnlessTombstone(before)) ||
      canAffectSubnetChoice(recordUnlessTombstone(after))
    )
      this.#context.wake('claims')
    finder.changed(change)
    kernel.changed(change)
    if (node === this.#context.config.self) return this.#context.wake('subnets')
    if (endings.pending.has(node)) endings.answered(node)
    members.changed(change)
    const isRestarted = before?.body.version.incarnation !== after?.body.version.incarnation
    if (isRestarted || hasUnderlayChanged(change)) finder.nat.changed(change)
    receiver.changed(change)
    if (!recordUnlessTombstone(after)) peers.forget(node)
    else if (!recordUnlessTombstone(before) && peers.has(node)) comparison.reportClocks()
    overlay.changed(change)
  }

  /**
   * Called once this node knows enough about the cluster to claim a subnet, publish its record and remove stale routes.
   */
  #enteredSync(): void {
    const { keeping, liveness, kernel, rotation } = this.#parts
    rotation.review()
    // Our subnet may have belonged to other nodes, whose containers still use some of its addresses. Find those
    // addresses now that the node records are current.
    keeping.changed()
    liveness.enteredSync()
    // Apply pending changes to node records before allowing kernel routes to be removed. Otherwise a route that a node
    // has just announced could be removed as stale.
    this.#evaluateChangedPrefixes()
    if (this.#context.phase === 'in-sync') kernel.allowRemovals()
    else kernel.removeRoutes()
  }

  #peerConnected(event: Extract<AgentEvent, { type: 'peer-connected' }>): void {
    const { peer, address, certificate, keyId } = event
    const {
      liveness,
      overlay,
      identity,
      joining,
      admission,
      sponsor,
      comparison,
      finder,
      own,
      kernel,
    } = this.#parts
    liveness.connected(peer, address)
    overlay.connected()
    identity.connected()
    joining.connected()
    admission.peerAdmitted(peer, address, certificate)
    this.#parts.rotation.connected(peer, keyId)
    this.#context.note({ code: 'peer-connected', peer, address })
    // Offer the peer free subnets before exchanging records with it, because a joining node chooses its subnet as soon
    // as that exchange ends.
    sponsor.connected(peer)
    comparison.connected(peer)
    this.#parts.lists.connected()
    finder.connected(peer)
    if (own.uplink.nextHops.length === 0) kernel.locateUplink()
  }

  #peerDisconnected(peer: NodeId): void {
    const { admission, liveness, comparison, receiver, sponsor, overlay, finder } = this.#parts
    admission.disconnected(peer)
    this.#parts.rotation.disconnected(peer)
    liveness.disconnected(peer)
    comparison.disconnected(peer)
    receiver.disconnected(peer)
    sponsor.disconnected(peer)
    this.#parts.lists.disconnected(peer)
    overlay.disconnected(peer)
    finder.nat.disconnected(peer)
    this.#context.note({ code: 'peer-disconnected', peer })
  }

  #uplinkLocated(uplink: Uplink): void {
    const { publisher, kernel, own, identity, admission } = this.#parts
    publisher.relocate(uplink)
    kernel.router.relocate(uplink.ifindex, own.underlay)
    kernel.wake()
    identity.located(uplink)
    admission.checkOpenAdmission()
  }

  #kernelDumped(event: Extract<AgentEvent, { type: 'kernel-dumped' }>): void {
    const { kernel, unleased } = this.#parts
    const isFirst = !this.#context.isMet('kernel')
    kernel.handle(event)
    if (isFirst) unleased.start(kernel.router.locals.served)
  }

  #ownPersisted(error: string | undefined): void {
    const { store, publisher, kernel, staged } = this.#parts
    store.persisted(error)
    staged.persisted()
    if (error === undefined) publisher.stored()
    this.#context.wake('claims', 'subnets')
    if (this.#context.phase === 'left') kernel.wake()
  }

  // Running the agent's components

  /**
   * Runs the components that were scheduled with `context.wake`. A component runs once even if it was woken several
   * times. While running, it may wake components that come later in the run order.
   */
  #flush(): void {
    let part = this.#context.takeWoken()
    for (let flushes = 0; part; flushes += 1) {
      invariant(flushes < flushesMax, 'the parts come to rest')
      this.#flushPart(part)
      part = this.#context.takeWoken()
    }
  }

  #flushPart(part: AgentPartName): void {
    const { publisher, claimant, liveness, comparison, finder, addresses } = this.#parts
    const { isReady } = this.#context
    switch (part) {
      case 'record':
        return isReady ? publisher.soon() : undefined
      case 'cluster':
        return this.#evaluateChangedPrefixes()
      case 'claims':
        // Review our subnet claims only after they are published, because only published claims are ranked against
        // those of other nodes.
        return isReady && publisher.isSettled ? claimant.review() : undefined
      case 'liveness':
        finder.relays.reviewSoon()
        return liveness.flush()
      case 'keeping':
        return addresses.keeping.flush()
      case 'digest':
        return comparison.flush()
      case 'subnets':
        return addresses.serve()
      case 'lists':
        return this.#parts.lists.flush()
      case 'leases':
        addresses.flush()
        for (const feature of this.#parts.features) feature.flush()
        return
      case 'features':
        for (const feature of this.#parts.features) feature.conditionsChanged?.()
        return
      case 'kernel':
        return this.#parts.kernel.flush()
      case 'host':
        this.#parts.kernel.flushHost()
        return this.#parts.commands.flush()
      case 'paths':
        finder.relays.reviewSoon()
        for (const feature of this.#parts.features) feature.pathsChanged?.()
        return finder.prober.flush()
      case 'own-state':
        return this.#parts.store.flush()
      default:
        return unreachable(part)
    }
  }

  #evaluateChangedPrefixes(): void {
    const { cluster, publisher, kernel, features, claimant, keeping } = this.#parts
    const { prefixes, isContested } = cluster.flush()
    if (isContested) publisher.witnessSoon()
    if (prefixes.length === 0) return
    kernel.reselect(prefixes)
    for (const part of features) part.touched()
    const { pools } = this.#context.config
    if (!prefixes.some((prefix) => pools.some((pool) => overlaps(pool.prefix, prefix)))) return
    const isConcerned = claimant.isConcernedBy(prefixes)
    if (isConcerned) this.#context.wake('claims', 'subnets')
    if (isConcerned || keeping.keepsIn(prefixes)) keeping.changed()
  }

  #settleContents(): void {
    // Renew our subnet claims before publishing. If this node was wrongly evicted, the cluster considers its subnets
    // free. Our next record must claim them again before another node does.
    this.#parts.claimant.refence()
    this.#evaluateChangedPrefixes()
    this.#parts.keeping.flush()
  }

  /** Restores the state that the agent stored before it restarted, without publishing it. */
  #restore(restored: StoredState): void {
    const { cache, admission, rotation, cluster, liveness } = this.#parts
    const { witnessed = [], observed = [] } = recordUnlessTombstone(restored.own.entry) ?? {}
    cache.restore(
      restored,
      ({ entry: { body }, remainMs }) =>
        !!admission.refuses(body, remainMs) || rotation.refuses(body, remainMs),
    )
    this.#evaluateChangedPrefixes()
    cluster.tenure.restored(witnessed, this.#context.now)
    liveness.restored(observed)
    this.#context.takeEffects()
  }

  #start(): void {
    const { store, admission, kernel, ipam, overlay, comparison, identity } = this.#parts
    store.changed()
    admission.start()
    kernel.start()
    ipam.start()
    this.#parts.lists.start()
    overlay.recomputeIn(0)
    comparison.start()
    identity.start()
    this.#context.wake(...agentPartsInRunOrder)
  }
}
