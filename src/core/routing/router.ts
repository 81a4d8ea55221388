/** Selects the routes that this host should have, and asks the kernel adapter to install them. */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import { KernelRoutes } from '../kernel/kernel-routes.ts'
import { LocalNetworks } from '../kernel/local-networks.ts'
import { dockerReservationMetric, type RouteTarget } from '../kernel/route.ts'
import { isHostGone } from '../liveness/failure-report-store.ts'
import { announcedNextHops, type NextHopCache } from '../paths/next-hop-cache.ts'
import type { PathFinder } from '../paths/path-finder.ts'
import type { PathTable } from '../paths/path-table.ts'
import type { UnderlayInfo } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { BatchedWorkQueue } from '../step/batched-work-queue.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import { DockerReservations } from './docker-reservations.ts'
import { EffectiveRouteChecker } from './effective-route-checker.ts'
import type { KernelCacheInvalidator } from './kernel-cache-invalidator.ts'
import { Rib } from './rib.ts'
import { RouteChangePlanner } from './route-change-planner.ts'
import { dependsOnHost, isRefusedAnnouncement, isRoutePermitted } from './route-selection.ts'
import { type NodeLookupDeps, RouteStateTracker } from './route-state-tracker.ts'
import { type RouteWritingMode, WantedFib } from './wanted-fib.ts'

export interface RouterDeps extends NodeLookupDeps {
  readonly host: HostInterfaces
  readonly finder: PathFinder
}

export class Router {
  readonly host: HostInterfaces
  readonly locals: LocalNetworks
  readonly paths: PathTable
  readonly checks: EffectiveRouteChecker
  readonly rib: Rib
  readonly kernel = new KernelRoutes()
  readonly nextHops: NextHopCache
  readonly wanted: WantedFib
  readonly writer: RouteChangePlanner
  readonly states: RouteStateTracker
  /** Incremented each time route selection runs for a prefix. */
  selectionCount = 0
  /** The uplink's interface index. Undefined until the kernel has reported it. */
  uplinkIfindex: number | undefined
  readonly #context: AgentContext
  readonly #config: CoreConfig
  readonly #cluster: RouterDeps['cluster']
  /** Prefixes to re-evaluate because the host's state has changed. */
  readonly #reselectQueue: BatchedWorkQueue<Prefix>
  readonly #dockerReservations = new DockerReservations()
  #reachableRevision = 0
  #hostsRevision = 0

  /** `ownPrefixes` returns this host's subnets and announced prefixes. */
  constructor(
    context: AgentContext,
    deps: RouterDeps,
    cacheInvalidator: KernelCacheInvalidator,
    ownPrefixes: () => readonly Prefix[],
  ) {
    const { config } = context
    const { cluster, liveness, host, finder } = deps
    this.#context = context
    this.#config = config
    this.#cluster = cluster
    this.#reselectQueue = new BatchedWorkQueue(
      (run) => context.createTimer('routes', run),
      (prefixes) => {
        this.reselect(prefixes)
        context.wake('routing', 'host')
      },
    )
    this.host = host
    this.paths = finder.paths
    this.nextHops = finder.nextHops
    this.locals = new LocalNetworks(config, this.host, () => this.kernel.fib)
    this.rib = new Rib(config, (prefix) => cluster.claimsAndAnnouncersOf(prefix), {
      wouldDivertOwnTraffic: (prefix) =>
        this.locals.isCutOffBy(prefix) ||
        this.paths.capturesTunnelEndpoint(prefix) ||
        this.nextHops.hasOnLinkHopIn(prefix, (hop) => this.locals.isOnConnectedNetwork(hop)),
      isInsideAlienRoute: (prefix) => this.locals.isInsideAlienRoute(prefix),
      isInConnectedNetwork: (prefix) => this.locals.isInsideConnectedNetwork(prefix),
      isOwnAddress: (address) => this.host.hasAddress(address),
      hasBridge: config.bridge !== '',
      isGone: (node) => isHostGone(liveness.stateOf(node)),
    })
    this.wanted = new WantedFib(config, { rib: this.rib, host: this.host, paths: this.paths })
    const onUsageChanged = (prefix: Prefix) => this.states.markChanged(prefix)
    this.writer = new RouteChangePlanner(this.kernel, this.wanted, onUsageChanged)
    this.checks = new EffectiveRouteChecker(context, {
      host,
      cacheInvalidator,
      ownPrefixes,
      onUsageChanged,
      locals: this.locals,
      paths: this.paths,
      rib: this.rib,
      wanted: this.wanted,
      kernel: this.kernel,
    })
    this.states = new RouteStateTracker(context, this, deps)
  }

  /** True if no work is pending: every route is either correct or known to be impossible to install. */
  get isSettled(): boolean {
    return this.writer.isSettled && this.#reselectQueue.isIdle && this.#cluster.isSettled
  }

  /** Sets the uplink and the local tunnel endpoints. The uplink is the default interface for link-local next hops. */
  setUplink(ifindex: number, ownUnderlay: UnderlayInfo): void {
    this.uplinkIfindex = ifindex
    this.nextHops.uplink = ifindex
    if (isDeepEqual(ownUnderlay, this.paths.ownUnderlay)) return
    this.paths.ownUnderlay = ownUnderlay
    // Re-evaluate all prefixes at once rather than in batches. Otherwise the tunnel's firewall would briefly block the
    // hosts that had not been re-evaluated yet.
    this.reselect(this.rib.prefixes(dependsOnHost))
  }

  get reachableRevision(): number {
    return this.#reachableRevision
  }

  /** Increases when another host's addresses or subnets change, but not when it announces or withdraws a prefix. */
  get hostsRevision(): number {
    return this.#hostsRevision
  }

  /** Prefixes of other nodes that this node's policy lets it route to. */
  get reachablePrefixes(): Prefix[] {
    return this.rib
      .exceptRefusedAnnouncements()
      .filter(isRoutePermitted)
      .map(({ prefix }) => prefix)
  }

  /**
   * The prefixes of our routes in the kernel, even if no node announces them any more. Unreachable routes are excluded.
   */
  get installedPrefixes(): Prefix[] {
    return [...this.kernel.fib.allOwned()]
      .filter(({ target }) => target.type !== 'unreachable')
      .map(({ prefix }) => prefix)
  }

  /** All prefixes that other nodes announce, including those for which this host installs no route. */
  get announced(): Pick<Rib, 'all' | 'covering'> {
    return this.rib
  }

  get ownedCount(): number {
    return [...this.kernel.fib.allOwned()].length
  }

  /** Names of all interfaces that routed traffic passes through, including the container bridge, ascending. */
  get forwardingInterfaces(): string[] {
    const names = this.nextHops.links().map((ifindex) => this.host.link(ifindex)?.name)
    if (this.#config.bridge && this.host.linkNamed(this.#config.bridge)) {
      names.push(this.#config.bridge)
    }
    for (const name of [this.#config.tunnel?.device, this.#config.wireguardDevice])
      if (name && this.host.linkNamed(name)?.up) names.push(name)
    return [...new Set(names.filter((name) => name !== undefined))].sort()
  }

  get mode(): RouteWritingMode {
    return this.wanted.mode
  }

  set mode(mode: RouteWritingMode) {
    if (mode === 'purged' || this.mode === 'purged') this.#context.wake('features')
    this.wanted.mode = mode
    this.writer.markOwnedDirty()
    this.refreshAllRoutes()
  }

  installedTarget(prefix: Prefix): RouteTarget | undefined {
    return this.kernel.fib.ownedRoute(this.wanted.keyOf(prefix))?.target
  }

  #markDirty(prefix: Prefix): void {
    this.writer.markDirty(this.wanted.keyOf(prefix))
    if (this.wanted.shownToDocker.some(({ text }) => text === prefix.text))
      this.writer.markDirty({ prefix, metric: dockerReservationMetric })
  }

  handlePathChange(prefix: Prefix): void {
    this.#markDirty(prefix)
    this.#context.wake('routing')
  }

  reselect(prefixes: Iterable<Prefix>): void {
    for (const prefix of prefixes) this.#reselect(prefix)
  }

  /**
   * Re-evaluates the routes that cover a node's old or new next hops, because none of our routes may cover a next hop.
   * A next hop is an address through which we reach the node.
   */
  handleNextHopsChange(change: { before: readonly Address[]; after: readonly Address[] }): void {
    this.#hostsRevision += 1
    for (const hop of announcedNextHops(change.after)) this.nextHops.retain(hop)
    for (const hop of announcedNextHops(change.before)) this.nextHops.release(hop)
    for (const address of [...change.before, ...change.after]) {
      for (const prefix of this.rib.covering(address)) this.#reselect(prefix)
    }
  }

  /** Requests the route writes, next-hop lookups and kernel dump that are due, and reports problems with routes. */
  flush(): void {
    const { questions, lost } = this.nextHops.takeLookupBatch()
    this.refreshRoutesVia(lost)
    const changes = this.writer.takeChanges()
    if (changes.length > 0) this.#context.emit({ type: 'apply-routes', changes })
    if (questions.length > 0) this.#context.emit({ type: 'look-up-next-hops', questions })
    this.requestDumpIfDue()
    this.states.logNewProblems()
  }

  requestDumpIfDue(): void {
    if (this.kernel.startDumpIfWanted()) this.#context.emit({ type: 'dump-kernel' })
  }

  /** True once this node knows which other hosts are directly reachable and which are behind routers. */
  get knowsPaths(): boolean {
    return (
      this.#context.isInSync && this.uplinkIfindex !== undefined && this.nextHops.areAllResolved
    )
  }

  #reselect(prefix: Prefix): void {
    const key = this.wanted.keyOf(prefix)
    this.selectionCount += 1
    const before = this.rib.get(prefix)
    const after = this.rib.select(prefix)
    // A prefix that stays refused has nothing in the kernel to update.
    if (before && after && [before, after].every(isRefusedAnnouncement))
      return this.states.markChanged(prefix)
    if (after) this.checks.scheduleFirstLookup(key)
    else {
      this.states.forget(prefix)
      this.checks.forget(key)
    }
    if (isRoutePermitted(after) !== isRoutePermitted(before)) {
      this.#reachableRevision += 1
      if (this.locals.isInPools(prefix)) this.#hostsRevision += 1
      this.#showToDocker(prefix, isRoutePermitted(after) ? 'routed' : 'unrouted')
    }
    this.kernel.clearFailure(key)
    this.#refreshRoute(prefix)
  }

  #showToDocker(prefix: Prefix, state: 'routed' | 'unrouted'): void {
    if (!this.locals.isInPools(prefix) || !this.#dockerReservations.update(prefix, state)) return
    this.markUnannouncedDirty()
    this.wanted.shownToDocker = this.#dockerReservations.subnets
    this.markUnannouncedDirty()
  }

  /** Queues the prefixes to have their routes selected again. The queue is processed in batches. */
  reselectSoon(prefixes: readonly Prefix[]): void {
    this.#reselectQueue.add(prefixes)
  }

  refreshRoutesVia(addresses: readonly Address[]): void {
    if (addresses.length === 0) return
    const moved = new Set(addresses.map(({ text }) => text))
    for (const { prefix, outcome } of this.rib.exceptRefusedAnnouncements()) {
      if ('hop' in outcome && moved.has(outcome.hop.address.text)) {
        this.kernel.clearFailure(this.wanted.keyOf(prefix))
        this.#refreshRoute(prefix)
      }
    }
  }

  refreshAllRoutes(): void {
    this.markUnannouncedDirty()
    for (const { prefix } of this.rib.exceptRefusedAnnouncements()) this.#refreshRoute(prefix)
  }

  #refreshRoute(prefix: Prefix): void {
    this.#markDirty(prefix)
    // Wait until the kernel's routes have been read before choosing a path to another host. The installed routes show
    // which paths worked before this agent started.
    if (!this.#context.isMet('kernel')) return
    const { outcome, kind } = this.rib.get(prefix) ?? {}
    const isReached = outcome && 'hop' in outcome && !outcome.isHostDown
    this.paths.setDestination(
      prefix,
      isReached ? { ...outcome, isSubnet: kind === 'claim' } : undefined,
    )
  }

  /** Marks for reconciliation the routes that no node announces: fallback routes and routes for path tests. */
  markUnannouncedDirty(): void {
    for (const key of this.wanted.catchAllKeys) this.writer.markDirty(key)
    for (const prefix of this.paths.testRoutes) this.writer.markDirty(this.wanted.keyOf(prefix))
  }

  isTunnelDevice(name: string): boolean {
    return name === this.#config.tunnel?.device || name === this.#config.wireguardDevice
  }
}
