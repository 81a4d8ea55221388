/** Keeps the agent's copy of the kernel state current, and decides when routes and other resources are reconciled. */

import type { Prefix } from '../ip/prefix.ts'
import type { KernelChange, KernelDump, RouteChangeResult } from '../kernel/route.ts'
import { recordUnlessTombstone } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import { ExcludedSubnetsUpdater } from '../routing/excluded-subnets-updater.ts'
import { KernelCacheInvalidator } from '../routing/kernel-cache-invalidator.ts'
import { KernelEventHandler } from '../routing/kernel-event-handler.ts'
import { Router } from '../routing/router.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import { unreachable } from '../step/invariant.ts'
import type { Timer } from '../step/timer.ts'
import type { AgentEvent } from '../vocabulary/event.ts'
import { HostResources, type HostResourcesDeps } from './host-resources.ts'

const writeBackoff: Backoff = { minMs: 1_000, maxMs: 60_000 }
/**
 * When netlink notifications are lost, we assume that this many changes happened. The high number makes the agent back
 * off, as it does under heavy churn.
 */
const assumedLostChanges = 1_000

type DataplaneDeps = Omit<
  HostResourcesDeps,
  'router' | 'cacheInvalidator' | 'wake' | 'requestDump'
> & {
  readonly records: RecordMap
}

/** Each costs a lookup in the kernel. */
const uplinkWitnessesMax = 32

export class Dataplane {
  readonly router: Router
  readonly resources: HostResources
  readonly exclusions: ExcludedSubnetsUpdater
  readonly #context: AgentContext
  readonly #deps: DataplaneDeps
  readonly #cacheInvalidator: KernelCacheInvalidator
  readonly #eventHandler: KernelEventHandler
  readonly #resyncTimer: Timer
  /** The revision of `router.reachablePrefixes` for which the firewall was last updated. */
  #reachableRevision = 0
  #failedWrites = 0

  constructor(context: AgentContext, deps: DataplaneDeps) {
    this.#context = context
    this.#deps = deps
    this.#cacheInvalidator = new KernelCacheInvalidator(context)
    this.router = new Router(context, deps, this.#cacheInvalidator, () => [
      ...this.resources.activeSubnets,
      ...deps.own.extraPrefixes,
    ])
    const { router } = this
    this.#eventHandler = new KernelEventHandler(context, router, this.#cacheInvalidator)
    this.#resyncTimer = context.createTimer('kernel', () => this.resync())
    this.exclusions = new ExcludedSubnetsUpdater(context, router, deps.claimant)
    this.resources = new HostResources(context, {
      ...deps,
      router,
      cacheInvalidator: this.#cacheInvalidator,
      wake: () => this.wake(),
      requestDump: () => this.#eventHandler.requestDump(),
    })
  }

  /**
   * True if the kernel matches the desired state:
   * - it has exactly the wanted routes, and uses them;
   * - its firewall admits the prefixes of those routes;
   * - the bridge has a gateway address in each subnet on which this node has a confirmed claim.
   */
  get matchesDesiredState(): boolean {
    const isServed =
      this.resources.activeSubnets.length === this.#deps.claimant.confirmedClaims.length
    const isSearching = this.resources.bridge.subnetsBeingScanned.length > 0
    return (
      isServed &&
      !isSearching &&
      this.router.isSettled &&
      this.router.states.areAllRoutesInUse &&
      this.resources.isBridgeSettled &&
      !this.resources.areRulesBehindRoutes
    )
  }

  /** True if every kernel change has either completed or failed. */
  get isSettled(): boolean {
    return this.#hasReadKernel && this.router.isSettled && this.resources.reconciler.isSettled
  }

  /**
   * True while kernel changes are pending, or while a subnet that this node claims has not been configured on the
   * bridge yet.
   */
  get isBusy(): boolean {
    return (
      !this.isSettled || this.resources.activeSubnets.length < this.#deps.claimant.claims.length
    )
  }

  get #hasReadKernel(): boolean {
    return this.#context.isMet('kernel')
  }

  start(): void {
    this.#eventHandler.requestDump()
    this.locateUplink()
    this.#resyncTimer.dueIn(this.#context.config.timing.resyncMs)
    this.wake()
  }

  /** Rereads the kernel's state and checks all of it again. Called periodically, and to retry failed writes. */
  resync(): void {
    this.#eventHandler.requestDump()
    this.#markAllStale(1)
    this.#cacheInvalidator.markFresh('fib')
    this.#resyncTimer.dueIn(this.#context.config.timing.resyncMs)
  }

  /**
   * Rewrites all firewall tables. This is not part of the periodic resync, because a large table takes a second to
   * write.
   */
  resyncFirewall(): void {
    this.resources.reconciler.resyncFirewall()
  }

  /**
   * Allows stale routes to be removed, including those from an earlier run. Called once this node is in sync with the
   * cluster, because only then can it tell which routes are stale.
   */
  allowRemovals(): void {
    this.router.mode = 'active'
    const routes = this.#hasReadKernel ? this.router.states.staleRoutes.length : 0
    if (routes > 0) this.#context.note({ code: 'pruned', routes })
    this.wake()
  }

  removeRoutes(): void {
    this.router.mode = 'purged'
    this.wake()
  }

  leave(remainingLeases: number): void {
    this.resources.leave(remainingLeases)
    this.removeRoutes()
  }

  suspendRemovals(): void {
    this.router.mode = 'held'
    this.wake()
  }

  reselect(prefixes: Iterable<Prefix>): void {
    this.router.reselect(prefixes)
    this.#context.wake('routing')
  }

  /** Handles a changed record. The node's host addresses or announced prefixes may have changed. */
  handleRecordChange({ node, before, after }: RecordChange): void {
    if (node === this.#context.config.self) {
      const [was = [], is = []] = [before, after].map(
        (entry) => recordUnlessTombstone(entry)?.extras,
      )
      if (is.length > 0 && comparisonKeyOf(is) !== comparisonKeyOf(was))
        this.resources.checkForwarding()
      if (comparisonKeyOf(is) !== comparisonKeyOf(was)) this.router.checks.handleOwnPrefixesChange()
      // Schedule a firewall update, because the rules depend on this node's announced prefixes.
      return this.#context.wake('host')
    }
    const hops = {
      before: recordUnlessTombstone(before)?.nextHops ?? [],
      after: recordUnlessTombstone(after)?.nextHops ?? [],
    }
    if (comparisonKeyOf(hops.before) === comparisonKeyOf(hops.after)) return
    this.router.handleNextHopsChange(hops)
    this.#context.wake('routing')
  }

  locateUplink(): void {
    const { claimant, records, own } = this.#deps
    const subnets = claimant.claims.map(({ prefix }) => prefix)
    const peers = records
      .records()
      .filter(({ origin }) => origin !== this.#context.config.self)
      .slice(0, uplinkWitnessesMax)
      .flatMap(({ nextHops }) => nextHops)
    const inUse = { own: own.lastNextHops, peers }
    this.#context.emit({ type: 'locate-uplink', subnets, inUse })
  }

  // Handles an event from the kernel or firewall adapter: either a change notification, or the result of a request.

  handle(event: KernelAdapterEvent): void {
    const { host } = this.router
    const addresses = host.routableAddresses()
    this.wake()
    this.#dispatch(event)
    if (host.routableAddresses() !== addresses) this.#context.wake('features')
  }

  #dispatch(event: KernelAdapterEvent): void {
    switch (event.type) {
      case 'kernel-dumped':
        return this.#handleKernelDump(event.dump)
      case 'kernel-unreadable':
        this.#eventHandler.handleDumpFailure()
        this.#context.reportProblems('kernel', { code: 'kernel-unreadable', reason: event.reason })
        return this.#resyncTimer.dueIn(writeBackoff.minMs)
      case 'kernel-changed':
        return this.#handleKernelChanges(event.changes)
      case 'kernel-overrun':
        this.#context.note({ code: 'kernel-resync', reason: event.reason })
        return this.#markAllStale(assumedLostChanges)
      case 'routes-applied':
        return this.#handleWriteResults(event.results)
      case 'next-hops-looked-up':
        return this.#eventHandler.handleNextHopAnswers(event.answers)
      case 'usage-looked-up':
        return this.router.checks.handleLookupResults(event.answers)
      case 'reconciled':
        return this.resources.handleReconcileResult(event)
      case 'firewall-changed':
        return this.resources.reconciler.handleFirewallChange()
      default:
        return unreachable(event)
    }
  }

  /** Writes pending routes. Also requests any route dumps and lookups that are needed to write them. */
  flush(): void {
    // If the kernel's state has not been read yet, only request a dump of it. We need the dump to know which routes to
    // write.
    if (!this.#hasReadKernel) return this.router.requestDumpIfDue()
    this.router.flush()
    const { reachableRevision } = this.router
    const { firewall, tunnel, encryption } = this.#context.config
    const followsNodes = encryption || this.#deps.own.extraPrefixes.length > 0
    const followsPrefixes = firewall || (tunnel && this.router.paths.needsTunnelDevice)
    if (!followsNodes && (!followsPrefixes || reachableRevision === this.#reachableRevision)) return
    this.#reachableRevision = reachableRevision
    this.#context.wake('host')
  }

  /** Reconciles the bridge and the firewall, and refreshes stale cached kernel state. */
  flushResources(): void {
    if (!this.#hasReadKernel) return
    this.#refreshStaleCaches()
    this.resources.reconciler.flush()
  }

  /** Schedules an update of every component that depends on kernel state. */
  wake(): void {
    this.#context.wake('routing', 'host', 'paths')
  }

  #handleKernelDump(dump: KernelDump): void {
    const isFirst = !this.#hasReadKernel
    this.#context.markMet('kernel')
    this.#eventHandler.applyDump(dump, isFirst ? 'first' : 'later')
    this.#cacheInvalidator.markFresh('fib')
    this.#cacheInvalidator.invalidate('dumped')
    this.resources.handleKernelDump()
    this.#context.reportProblems('kernel')
    if (isFirst) {
      this.#context.wake('features')
      // Next-hop lookups and route removals had to wait for this first read of the kernel's state. Let them proceed
      // now.
      this.#eventHandler.refresh('next-hops')
      if (this.router.mode === 'active') this.allowRemovals()
    }
    this.exclusions.update()
  }

  /** Handles the results of route writes. Writes that failed for an unknown reason are retried with backoff. */
  #handleWriteResults(results: readonly RouteChangeResult[]): void {
    this.#eventHandler.handleWriteResults(results)
    if (results.some(({ outcome }) => outcome === 'failed' || outcome === 'forbidden')) {
      this.#failedWrites += 1
      this.#resyncTimer.dueIn(backoffMs(writeBackoff, this.#failedWrites))
    } else if (results.length > 0) this.#failedWrites = 0
  }

  #handleKernelChanges(changes: readonly KernelChange[]): void {
    for (const change of changes) this.resources.bridge.handleKernelChange(change)
    this.#eventHandler.applyChanges(changes)
    this.exclusions.handleKernelChanges(changes)
  }

  #refreshStaleCaches(): void {
    const stale = this.#cacheInvalidator.takeDueCaches()
    if (stale.length > 0) this.#context.wake('routing')
    for (const cache of stale) {
      if (cache === 'uplink') this.locateUplink()
      else if (cache === 'forwarding') this.resources.checkForwarding()
      else this.#eventHandler.refresh(cache)
      if (cache === 'usage' || cache === 'marked-usage') this.router.checks.requestLookups()
    }
  }

  #markAllStale(changes: number): void {
    this.#cacheInvalidator.invalidate('unknown', changes)
    this.wake()
  }
}

export type KernelAdapterEvent = Extract<
  AgentEvent,
  {
    type:
      | `kernel-${string}`
      | 'firewall-changed'
      | 'routes-applied'
      | 'next-hops-looked-up'
      | 'usage-looked-up'
      | 'reconciled'
  }
>

const comparisonKeyOf = (all: readonly { text: string }[]): string =>
  all.map(({ text }) => text).join()
