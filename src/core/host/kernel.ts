/** Reads this host's kernel, checks it when something makes it doubtful, and keeps it as the cluster requires. */

import type { Claimant } from '../cluster/claimant.ts'
import type { OwnRecord } from '../cluster/own-record.ts'
import type { OwnStore } from '../cluster/own-state.ts'
import { recordIn } from '../cluster/record.ts'
import type { RecordChange } from '../cluster/record-map.ts'
import type { Context } from '../context.ts'
import type { Event } from '../event.ts'
import { unreachable } from '../invariant.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { Millis } from '../rng.ts'
import { Bridge } from './bridge.ts'
import { Doubts } from './doubts.ts'
import type { FirewallSituation } from './firewall.ts'
import { Firewall } from './firewall.ts'
import type {
  BridgeAnswers,
  ForwardingAnswer,
  KernelChange,
  KernelDump,
  LinkAddress,
  RouteResult,
} from './route.ts'
import { Router, type RouterWorld } from './router.ts'

const retryMsMin = 1_000
const retryMsMax = 60_000
/** Nothing signals when forwarding can be switched on again, for example after a shortage of open files. */
const forwardingRetryMsMax = 8_000
/** Number of changes to assume when notifications were lost. More than a quiet kernel has. */
const lostChanges = 1_000

export interface HostWorld extends RouterWorld {
  readonly own: OwnRecord
  readonly store: OwnStore
  readonly claimant: Claimant
  isSearching(): boolean
}

export class HostKernel {
  readonly router: Router
  readonly #context: Context
  readonly #world: HostWorld
  readonly #doubts: Doubts
  readonly #bridge: Bridge
  readonly #firewall: Firewall
  /** The revision of `reachable` that the firewall knows. */
  #reachableRevision = 0
  #subnets: readonly Prefix[] = []
  /** Lost subnets whose addresses containers still use. */
  #kept: readonly Prefix[] = []
  #forwards = false
  #retryMs = retryMsMin
  #forwardingRetryMs = retryMsMin
  #excludedAt: Millis = Number.NEGATIVE_INFINITY

  constructor(context: Context, world: HostWorld) {
    this.#context = context
    this.#world = world
    this.#doubts = new Doubts(context)
    this.router = new Router(context, world, this.#doubts)
    this.#bridge = new Bridge(context, world.store, this.router.host)
    this.#firewall = new Firewall(context)
  }

  /** True if the kernel has and uses exactly the wanted routes. A confirmed subnet counts only once it is served. */
  get isEqual(): boolean {
    const isServed = this.#subnets.length === this.#world.claimant.confirmed.length
    return isServed && this.router.kernelEqual && this.#bridge.settled
  }

  /** Nothing is due or in progress, or it has failed. */
  get isSettled(): boolean {
    const { router } = this
    return (
      this.#isKnown && router.settled && router.tunnels.device.isSettled && this.#firewall.settled
    )
  }

  /** True if the bridge is as it should be. After the node has left, it must be gone. */
  get isBridgeSettled(): boolean {
    return this.#bridge.settled
  }

  get gateways(): readonly LinkAddress[] {
    return this.#bridge.gateways
  }

  get #isKnown(): boolean {
    return this.#context.isMet('kernel')
  }

  start(): void {
    this.router.wantDump()
    this.locateUplink()
    this.#context.dueIn('kernel', this.#context.config.timing.resyncMs)
    this.look()
  }

  /** Called for a periodic full check and to retry failed writes. */
  resync(): void {
    this.router.wantDump()
    this.router.tunnels.device.recheck()
    this.#doubtAll(1)
    this.#context.dueIn('kernel', this.#context.config.timing.resyncMs)
  }

  /**
   * Called in sync, from when outdated routes may be removed. Those of an earlier run go once the kernel has been read.
   */
  allowRemovals(): void {
    this.router.mode = 'active'
    const routes = this.#isKnown ? this.router.leftovers : 0
    if (routes > 0) this.#context.note({ code: 'pruned', routes })
    this.look()
  }

  removeRoutes(): void {
    this.router.mode = 'purged'
    this.look()
  }

  holdRemovals(): void {
    this.router.mode = 'held'
    this.look()
  }

  reselect(prefixes: Iterable<Prefix>): void {
    this.router.reselect(prefixes)
    this.#context.wake('kernel')
  }

  /** Handles a change of a record, which may have other next hops. */
  changed({ node, before, after }: RecordChange): void {
    if (node === this.#context.config.self) {
      const [was = [], is = []] = [before, after].map((entry) => recordIn(entry)?.extras)
      if (is.length > 0 && textOf(is) !== textOf(was)) this.checkForwarding()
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

  serve(subnets: readonly Prefix[]): void {
    if (textOf(subnets) === textOf(this.#subnets)) return
    this.#subnets = subnets
    this.#bridge.subnets = subnets
    this.look()
  }

  /**
   * Called when containers still use addresses of lost `subnets`. `answers`: the addresses that the bridge must answer
   * for.
   */
  keep(subnets: readonly Prefix[], answers: BridgeAnswers): void {
    this.#kept = subnets
    this.#bridge.kept = subnets
    this.#bridge.answers = answers
    this.look()
  }

  exclude(): void {
    this.#excludedAt = this.#context.now
    this.#world.claimant.exclude()
  }

  locateUplink(): void {
    const subnets = this.#world.claimant.claims.map(({ prefix }) => prefix)
    this.#context.emit({ type: 'locate-uplink', subnets })
  }

  /** The host's settings stay as they are until it has to forward packets for others. */
  checkForwarding(): void {
    const { claimant, own } = this.#world
    if (claimant.confirmed.length === 0 && own.extras.length === 0) return
    this.#doubts.settle('forwarding')
    const families = this.#context.config.pools.map(({ prefix }) => prefix.family)
    const links = this.router.passages
    this.#context.emit({ type: 'check-forwarding', families, links })
  }

  // Handles notifications and answers of the kernel and the firewall.

  heard(event: KernelReport): void {
    this.look()
    switch (event.type) {
      case 'kernel-dumped':
        return this.#dumped(event.dump)
      case 'kernel-unreadable':
        this.router.dumpFailed()
        this.#context.report('kernel', { code: 'kernel-unreadable', reason: event.reason })
        return this.#context.dueIn('kernel', retryMsMin)
      case 'kernel-changed':
        return this.#changedByOthers(event.changes)
      case 'kernel-overrun':
        this.#context.note({ code: 'kernel-resync', reason: event.reason })
        return this.#doubtAll(lostChanges)
      case 'routes-applied':
        return this.#applied(event.results)
      case 'next-hops-looked-up':
        return this.router.lookedUp(event.answers)
      case 'usage-looked-up':
        return this.router.used(event.answers)
      case 'bridge-configured':
        this.#bridge.configured(event.error)
        this.checkForwarding()
        // Only a dump shows the result.
        return this.router.wantDump()
      case 'firewall-configured':
        return this.#firewall.configured(event.answer)
      case 'firewall-changed':
        return this.#firewall.changed()
      case 'forwarding-checked':
        return this.#forwardingChecked(event.answer)
      case 'tunnel-configured':
        this.router.tunnels.device.configured(event.error)
        // Only a dump shows the result.
        return this.router.wantDump()
      case 'gateways-reached':
        return this.router.gatewaysReached(event.gateways, event.answering)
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
    const { firewall } = this.#context.config
    if (!firewall || reachableRevision === this.#reachableRevision) return
    this.#reachableRevision = reachableRevision
    this.#firewall.flush(this.#firewallSituation())
  }

  /** Keeps the bridge and the firewall up to date, and checks doubtful assumptions. */
  flushHost(): void {
    if (!this.#isKnown) return
    this.#askDoubted()
    // While containers without a lease are being searched for, the bridge must keep its addresses.
    const isLooking = this.#world.isSearching() && this.#context.phase !== 'left'
    if (!isLooking) this.#bridge.flush()
    this.#firewall.flush(this.#firewallSituation())
    if (this.#context.isInSync) this.router.flushTunnels(this.#firewall.guardsTunnel)
  }

  /** Wakes up all parts that depend on the kernel. */
  look(): void {
    this.#context.wake('kernel', 'host')
  }

  #dumped(dump: KernelDump): void {
    const isFirst = !this.#isKnown
    this.router.dumped(dump)
    this.#doubts.settle('fib')
    this.#doubts.raise('dumped')
    this.#bridge.read()
    this.#context.report('kernel')
    this.#context.markMet('kernel')
    if (isFirst) {
      // Requests that had to wait for the first dump.
      this.router.ask('next-hops')
      if (this.router.mode === 'active') this.allowRemovals()
    }
    this.exclude()
  }

  /** Retries writes that failed for no known reason, less and less often. */
  #applied(results: readonly RouteResult[]): void {
    this.router.applied(results)
    if (results.some(({ outcome }) => outcome === 'failed' || outcome === 'forbidden')) {
      this.#context.dueIn('kernel', this.#retryMs)
      this.#retryMs = Math.min(this.#retryMs * 2, retryMsMax)
    } else if (results.length > 0) this.#retryMs = retryMsMin
  }

  #changedByOthers(changes: readonly KernelChange[]): void {
    const { config, now } = this.#context
    for (const change of changes) {
      if (change.type === 'port-left') this.#bridge.portLeft(change)
      if (change.type === 'link-removed') this.#bridge.linkRemoved(change.ifindex)
    }
    this.router.changed(changes)
    if (this.#context.isDue('exclusions')) return
    if (!changes.some((change) => this.#maySurround(change))) return
    const at = Math.max(now, this.#excludedAt + config.timing.exclusionMs)
    this.#context.dueAt('exclusions', at)
  }

  /** True if the change may affect a network that no node can claim. */
  #maySurround(change: KernelChange): boolean {
    if ('address' in change) return true
    return (
      'route' in change && !change.route.owned && this.router.locals.isInPools(change.route.prefix)
    )
  }

  #askDoubted(): void {
    const doubted = this.#doubts.take()
    if (doubted.length > 0) this.#context.wake('kernel')
    for (const belief of doubted) {
      if (belief === 'uplink') this.locateUplink()
      else if (belief === 'forwarding') this.checkForwarding()
      else this.router.ask(belief)
      if (belief === 'usage') this.router.askUsage()
    }
  }

  #doubtAll(changes: number): void {
    this.#doubts.raise('unknown', changes)
    this.look()
  }

  /** Reports forwarding that this agent had to switch on again. */
  #forwardingChecked({ restored, error }: ForwardingAnswer): void {
    if (restored.length > 0) {
      const how = this.#forwards ? 'again' : 'first'
      this.#context.note({ code: 'forwarding-restored', settings: restored, how })
    }
    this.#forwards = true
    if (!error) {
      this.#forwardingRetryMs = retryMsMin
      return this.#context.report('forwarding')
    }
    this.#context.report('forwarding', { code: 'forwarding-off', error })
    this.#context.dueIn('forwarding', this.#forwardingRetryMs)
    this.#forwardingRetryMs = Math.min(this.#forwardingRetryMs * 2, forwardingRetryMsMax)
  }

  #firewallSituation(): FirewallSituation {
    const { router } = this
    const { phase, isInSync } = this.#context
    const isGone = phase === 'purged' || phase === 'left'
    return {
      mode: isGone ? 'gone' : isInSync ? 'active' : 'held',
      subnets: this.#kept.length === 0 ? this.#subnets : [...this.#subnets, ...this.#kept],
      extras: this.#world.own.extras,
      revision: router.reachableRevision,
      reachable: () => router.reachable,
      tunnelRevision: router.tunnels.revision,
      tunnel: () => router.guard(isGone),
      isLocal: (prefix) => router.locals.touches(prefix),
    }
  }
}

export type KernelReport = Extract<
  Event,
  {
    type:
      | `kernel-${string}`
      | `firewall-${string}`
      | 'routes-applied'
      | 'next-hops-looked-up'
      | 'usage-looked-up'
      | 'bridge-configured'
      | 'forwarding-checked'
      | 'tunnel-configured'
      | 'gateways-reached'
  }
>

const textOf = (all: readonly { text: string }[]): string => all.map(({ text }) => text).join()
