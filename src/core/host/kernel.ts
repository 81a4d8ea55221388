/** Reads this host's kernel, checks it when something makes it stale, and keeps it as the cluster requires. */

import type { Claimant } from '../claims/claimant.ts'
import type { Event } from '../event.ts'
import type { Prefix } from '../ip/prefix.ts'
import type {
  BridgeAnswers,
  KernelChange,
  KernelDump,
  LinkAddress,
  RouteResult,
} from '../kernel/route.ts'
import type { Table } from '../kernel/tables/table.ts'
import type { Candidate } from '../paths/candidates.ts'
import type { Path } from '../paths/path.ts'
import type { Readiness } from '../paths/probe.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { OwnStore } from '../records/own-state.ts'
import { recordIn } from '../records/record.ts'
import type { RecordChange } from '../records/record-map.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import { unreachable } from '../step/invariant.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { PathActivity } from './activity.ts'
import { Bridge } from './bridge.ts'
import { guardResource, masqueradeResource, openingResource, tableResource } from './firewall.ts'
import { FirewallSurvey } from './firewall-survey.ts'
import { ForwardingSwitch } from './forwarding.ts'
import { KernelFollower } from './kernel-follower.ts'
import { killSwitchResource } from './kill-switch.ts'
import { readinessOf } from './probe-readiness.ts'
import { Reconciler, type Resource } from './reconciler.ts'
import { Router, type RouterWorld } from './router.ts'
import { Staleness } from './staleness.ts'
import { transitResource } from './transit.ts'
import { tunnelResource } from './tunnel-device.ts'
import { wireguardResource } from './wireguard-device.ts'

const writeBackoff: Backoff = { minMs: 1_000, maxMs: 60_000 }
/** Number of changes to assume when notifications were lost. More than a quiet kernel has. */
const lostChanges = 1_000

export interface HostWorld extends RouterWorld {
  readonly own: OwnRecord
  readonly store: OwnStore
  readonly claimant: Claimant
}

export class HostKernel {
  readonly router: Router
  readonly survey: FirewallSurvey
  readonly activity: PathActivity
  readonly #context: Context
  readonly #world: HostWorld
  readonly #staleness: Staleness
  readonly #follower: KernelFollower
  readonly #bridge: Bridge
  readonly #forwarding: ForwardingSwitch
  readonly #reconciler: Reconciler
  readonly #resyncTimer: Timer
  readonly #exclusionTimer: Timer
  /** The revision of `reachable` that the firewall knows. */
  #reachableRevision = 0
  #subnets: readonly Prefix[] = []
  /** Lost subnets whose addresses containers still use. */
  #kept: readonly Prefix[] = []
  /** False once the node has left without any. */
  #mayHaveContainers = true
  #failedWrites = 0
  #excludedAt: Millis = Number.NEGATIVE_INFINITY

  constructor(context: Context, world: HostWorld) {
    this.#context = context
    this.#world = world
    this.#staleness = new Staleness(context)
    this.router = new Router(context, world, this.#staleness, () => [
      ...this.#subnets,
      ...world.own.extras,
    ])
    const { router } = this
    this.#follower = new KernelFollower(context, router, this.#staleness)
    const recheck = context.timer('resources', () => this.wake())
    const isHeld = () => this.withholdsAddresses
    this.#resyncTimer = context.timer('kernel', () => this.resync())
    this.#exclusionTimer = context.timer('exclusions', () => this.#exclude())
    this.#bridge = new Bridge(context, { ...world, recheck, isHeld })
    this.#forwarding = new ForwardingSwitch(context)
    this.survey = new FirewallSurvey(context, router, recheck)
    const own = {
      ...world,
      router,
      recheck,
      survey: this.survey,
      records: world.cluster.records,
      subnets: () => this.subnets,
      served: () => this.#subnets,
      extras: () => world.own.extras,
      mayHaveContainers: () => this.#mayHaveContainers,
    }
    this.activity = new PathActivity(context, own)
    // The table of a feature that is off is swept.
    const ofFeatures = (context.config.tables ?? []).map((table) => [
      table.name,
      tableResource(context, table, () => undefined),
    ])
    this.#reconciler = new Reconciler(context, recheck, {
      bridge: this.#bridge,
      transit: transitResource(context, own, this.#forwarding),
      forwarding: this.#forwarding,
      masquerade: masqueradeResource(context, own),
      opening: openingResource(context, router),
      guard: guardResource(context, own),
      tunnel: tunnelResource(context, own),
      killSwitch: killSwitchResource(context, own),
      wireguard: wireguardResource(context, own),
      activity: this.activity.resource,
      ...Object.fromEntries(ofFeatures),
      survey: this.survey,
    })
  }

  /** Lets a feature decide about one of the tables that it has declared. */
  keepTable(resource: Resource & { readonly table: Table }): void {
    this.#reconciler.replace(resource.table.name, resource)
  }

  /** Makes packets between the bridge's ports pass the firewall, until the table that needs them is removed. */
  filterBridge(): void {
    this.#bridge.filter('on')
    this.survey.isBridgeFiltered = true
    this.wake()
  }

  /** Lets a feature use parts of the pools: other nodes avoid them, and they are routed to the bridge. */
  reserve(prefixes: readonly Prefix[]): void {
    const { router } = this
    const { wanted } = router
    if (!wanted.awaitsReserved && textOf(prefixes) === textOf(wanted.reserved)) return
    wanted.awaitsReserved = false
    wanted.reserved = prefixes
    router.writer.markOwned()
    router.markUnannounced()
    if (this.#isKnown) this.#exclude()
    this.wake()
  }

  /** The subnets in which this host's containers have addresses. */
  get subnets(): Prefix[] {
    return [...this.#subnets, ...this.#kept]
  }

  /** True until this run has written the rules that containers need. After a leave, the gateways must go anyway. */
  get withholdsAddresses(): boolean {
    return this.#context.phase !== 'left' && this.#reconciler.withholdsAddresses
  }

  /** True if the kernel has and uses exactly the wanted routes. A confirmed subnet counts only once it is served. */
  get isEqual(): boolean {
    const isServed = this.#subnets.length === this.#world.claimant.confirmed.length
    const isSearching = this.#bridge.searched.length > 0
    return (
      isServed &&
      !isSearching &&
      this.router.settled &&
      this.router.states.areInUse &&
      this.isBridgeSettled
    )
  }

  /** Nothing is due or in progress, or it has failed. */
  get isSettled(): boolean {
    return this.#isKnown && this.router.settled && this.#reconciler.isSettled
  }

  /** True until the kernel is settled and has a gateway in each claimed subnet, unless that has failed. */
  get isBusy(): boolean {
    return !this.isSettled || this.#subnets.length < this.#world.claimant.claims.length
  }

  /** True if the bridge is as it should be. After the node has left, it must be gone. */
  get isBridgeSettled(): boolean {
    return this.#reconciler.isMet('bridge')
  }

  get hasWireguardDevice(): boolean {
    return this.#reconciler.observed('wireguard') !== undefined
  }

  get gateways(): readonly LinkAddress[] {
    return this.#bridge.gateways
  }

  get #isKnown(): boolean {
    return this.#context.isMet('kernel')
  }

  start(): void {
    this.#follower.wantDump()
    this.locateUplink()
    this.#resyncTimer.dueIn(this.#context.config.timing.resyncMs)
    this.wake()
  }

  /** Called for a periodic full check and to retry failed writes. */
  resync(): void {
    this.#follower.wantDump()
    this.#markAllStale(1)
    this.#staleness.settle('fib')
    this.#resyncTimer.dueIn(this.#context.config.timing.resyncMs)
  }

  /** Not part of the periodic check, because a large table takes a second to write. */
  resyncFirewall(): void {
    this.#reconciler.resyncFirewall()
  }

  /**
   * Called in sync, from when outdated routes may be removed. Those of an earlier run go once the kernel has been read.
   */
  allowRemovals(): void {
    this.router.mode = 'active'
    const routes = this.#isKnown ? this.router.states.leftovers.length : 0
    if (routes > 0) this.#context.note({ code: 'pruned', routes })
    this.wake()
  }

  removeRoutes(): void {
    this.router.mode = 'purged'
    this.wake()
  }

  /** `leases`: how many containers still have an address. */
  leave(leases: number): void {
    this.#mayHaveContainers = leases > 0
    this.removeRoutes()
  }

  holdRemovals(): void {
    this.router.mode = 'held'
    this.wake()
  }

  reselect(prefixes: Iterable<Prefix>): void {
    this.router.reselect(prefixes)
    this.#context.wake('kernel')
  }

  /** Handles a change of a record, which may have other next hops. */
  changed({ node, before, after }: RecordChange): void {
    if (node === this.#context.config.self) {
      const [was = [], is = []] = [before, after].map((entry) => recordIn(entry)?.extras)
      if (is.length > 0 && textOf(is) !== textOf(was)) this.#checkForwarding()
      if (textOf(is) !== textOf(was)) this.router.checks.ownPrefixesChanged()
      // The firewall admits packets to announced prefixes.
      return this.#context.wake('host')
    }
    const hops = {
      before: recordIn(before)?.nextHops ?? [],
      after: recordIn(after)?.nextHops ?? [],
    }
    if (textOf(hops.before) === textOf(hops.after)) return
    this.router.nextHopsChanged(hops)
    this.#context.wake('kernel')
  }

  /** `searched`: the subnets in which the agent looks for containers without a lease. */
  serve({ subnets, searched }: Record<'subnets' | 'searched', readonly Prefix[]>): void {
    if (textOf(subnets) === textOf(this.#subnets) && isEqual(searched, this.#bridge.searched))
      return
    this.#subnets = subnets
    this.router.checks.ownPrefixesChanged()
    this.#bridge.searched = searched
    this.#bridge.serve({ subnets, kept: this.#kept })
    this.wake()
  }

  /**
   * Called when containers still use addresses of lost `subnets`. `answers`: the addresses that the bridge must answer
   * for.
   */
  keep(subnets: readonly Prefix[], answers: BridgeAnswers): void {
    this.#kept = subnets
    this.#bridge.serve({ subnets: this.#subnets, kept: subnets })
    this.#bridge.answerFor(answers)
    this.wake()
  }

  #exclude(): void {
    this.#excludedAt = this.#context.now
    this.#world.claimant.exclude(this.router.wanted.reserved)
  }

  locateUplink(): void {
    const subnets = this.#world.claimant.claims.map(({ prefix }) => prefix)
    this.#context.emit({ type: 'locate-uplink', subnets })
  }

  readiness(path: Path, candidate: Candidate): Readiness {
    return readinessOf(path, candidate, this.router, this.#reconciler)
  }

  #checkForwarding(): void {
    const { claimant, own } = this.#world
    if (this.withholdsAddresses || (claimant.confirmed.length === 0 && own.extras.length === 0))
      return
    this.#staleness.settle('forwarding')
    this.#forwarding.links = this.router.passages
    this.#reconciler.markDirty('forwarding')
  }

  // Handles notifications and answers of the kernel and the firewall.

  handle(event: KernelReport): void {
    this.wake()
    switch (event.type) {
      case 'kernel-dumped':
        return this.#dumped(event.dump)
      case 'kernel-unreadable':
        this.#follower.dumpFailed()
        this.#context.report('kernel', { code: 'kernel-unreadable', reason: event.reason })
        return this.#resyncTimer.dueIn(writeBackoff.minMs)
      case 'kernel-changed':
        return this.#changedByOthers(event.changes)
      case 'kernel-overrun':
        this.#context.note({ code: 'kernel-resync', reason: event.reason })
        return this.#markAllStale(lostChanges)
      case 'routes-applied':
        return this.#applied(event.results)
      case 'next-hops-looked-up':
        return this.#follower.lookedUp(event.answers)
      case 'usage-looked-up':
        return this.router.checks.answered(event.answers)
      case 'reconciled':
        return this.#reconciled(event)
      case 'firewall-changed':
        return this.#reconciler.firewallChanged()
      default:
        return unreachable(event)
    }
  }

  /** Writes routes, and requests what is needed for that. */
  flush(): void {
    // Before the first dump nothing can be reconciled.
    if (!this.#isKnown) return this.router.askDump()
    this.router.flush()
    const { reachableRevision } = this.router
    const { firewall, encryption } = this.#context.config
    const followsNodes = encryption || this.#world.own.extras.length > 0
    if (!followsNodes && (!firewall || reachableRevision === this.#reachableRevision)) return
    this.#reachableRevision = reachableRevision
    this.#context.wake('host')
  }

  /** Keeps the bridge and the firewall up to date, and checks stale assumptions. */
  flushHost(): void {
    if (!this.#isKnown) return
    this.#checkStale()
    this.#reconciler.flush()
  }

  /** Wakes all parts that depend on the kernel. */
  wake(): void {
    this.#context.wake('kernel', 'host', 'paths')
  }

  #reconciled({ resource, outcome }: Extract<Event, { type: 'reconciled' }>): void {
    const wasWithholding = this.withholdsAddresses
    if (outcome.wasRemoved) this.#bridge.filter('off')
    if (this.#reconciler.answered(resource, outcome)) this.#follower.wantDump()
    const isReleased = wasWithholding && !this.withholdsAddresses
    if (resource === 'bridge' || isReleased) this.#checkForwarding()
    if (isReleased) this.#context.wake('subnets')
  }

  #dumped(dump: KernelDump): void {
    const isFirst = !this.#isKnown
    this.#context.markMet('kernel')
    this.#follower.dumped(dump, isFirst ? 'first' : 'later')
    this.#staleness.settle('fib')
    this.#staleness.raise('dumped')
    this.#bridge.dumped()
    this.#reconciler.dumped()
    this.#context.report('kernel')
    if (isFirst) {
      // Requests that had to wait for the first dump.
      this.#follower.ask('next-hops')
      if (this.router.mode === 'active') this.allowRemovals()
    }
    this.#exclude()
  }

  /** Retries writes that failed for no known reason, less and less often. */
  #applied(results: readonly RouteResult[]): void {
    this.#follower.applied(results)
    if (results.some(({ outcome }) => outcome === 'failed' || outcome === 'forbidden')) {
      this.#failedWrites += 1
      this.#resyncTimer.dueIn(backoffMs(writeBackoff, this.#failedWrites))
    } else if (results.length > 0) this.#failedWrites = 0
  }

  #changedByOthers(changes: readonly KernelChange[]): void {
    const { config, now } = this.#context
    for (const change of changes) this.#bridge.changed(change)
    this.#follower.changed(changes)
    if (this.#exclusionTimer.isSet) return
    if (!changes.some((change) => this.#mayChangeExclusions(change))) return
    const at = Math.max(now, this.#excludedAt + config.timing.exclusionMs)
    this.#exclusionTimer.dueAt(at)
  }

  #mayChangeExclusions(change: KernelChange): boolean {
    if ('address' in change) return true
    return (
      'route' in change && !change.route.owned && this.router.locals.isInPools(change.route.prefix)
    )
  }

  #checkStale(): void {
    const stale = this.#staleness.take()
    if (stale.length > 0) this.#context.wake('kernel')
    for (const belief of stale) {
      if (belief === 'uplink') this.locateUplink()
      else if (belief === 'forwarding') this.#checkForwarding()
      else this.#follower.ask(belief)
      if (belief === 'usage' || belief === 'marked-usage') this.router.checks.ask()
    }
  }

  #markAllStale(changes: number): void {
    this.#staleness.raise('unknown', changes)
    this.wake()
  }
}

export type KernelReport = Extract<
  Event,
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

const textOf = (all: readonly { text: string }[]): string => all.map(({ text }) => text).join()
