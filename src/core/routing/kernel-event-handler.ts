/**
 * Applies kernel dumps, notifications and lookup results to the router's state, and re-evaluates the affected routes.
 */

import { address } from '../ip/address.ts'
import { isSubnetOfPool } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type {
  KernelChange,
  KernelDump,
  Link,
  NextHopAnswer,
  RouteChangeResult,
} from '../kernel/route.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import {
  canAddressAffectRouting,
  classifyKernelChange,
  type KernelEventFilter,
} from './classify-kernel-change.ts'
import type { KernelCacheInvalidator, KernelCacheName } from './kernel-cache-invalidator.ts'
import type { RouteDrift } from './route-change-planner.ts'
import { dependsOnHost, needsFrequentRecomputation } from './route-selection.ts'
import type { Router } from './router.ts'

export class KernelEventHandler {
  readonly #context: AgentContext
  readonly #router: Router
  readonly #cacheInvalidator: KernelCacheInvalidator
  readonly #relevanceChecks: KernelEventFilter = {
    link: (ifindex) => this.#router.host.link(ifindex),
    isLinkRelevant: (link) => this.#isLinkRelevant(link),
    hasOffLinkNextHop: () => this.#router.nextHops.hasOffLinkHop(),
    hasObstacle: () => this.#router.kernel.hasObstacle,
  }
  /**
   * True if one of this host's interfaces or addresses has changed since we last selected the routes for all prefixes.
   */
  #haveInterfacesChanged = false

  constructor(context: AgentContext, router: Router, cacheInvalidator: KernelCacheInvalidator) {
    this.#context = context
    this.#router = router
    this.#cacheInvalidator = cacheInvalidator
  }

  requestDump(): void {
    this.#router.kernel.resetBlockedAttempts()
    this.#router.kernel.requestDump()
  }

  /**
   * Schedules a refresh of one cache of kernel state. Does nothing if another component is responsible for that cache.
   */
  refresh(cache: KernelCacheName): void {
    const { kernel, nextHops, writer, checks } = this.#router
    if (cache === 'fib') kernel.requestDump()
    if (cache === 'next-hops') {
      nextHops.markStale()
      for (const { key, outcome } of kernel.failures) {
        if (outcome === 'alien') continue
        kernel.clearFailure(key)
        writer.markDirty(key)
      }
      if (this.#haveInterfacesChanged) this.#reselectAll()
    }
    if (cache === 'usage') checks.markAllStale()
  }

  /**
   * Applies a kernel dump. The first dump evaluates all routes; later dumps re-evaluate only the routes that may have
   * changed.
   */
  applyDump(dump: KernelDump, which: 'first' | 'later'): void {
    const { rib, kernel, wanted, writer, host, paths } = this.#router
    // Diff the dump against our cache before replacing the cache. The dump may contain a change whose netlink
    // notification is still on its way, and that change would otherwise go unnoticed.
    if (which === 'later')
      for (const change of host.diffAgainstDump(dump)) this.#invalidateCachesFor(change)
    host.replace(dump)
    this.#updateLocalSubnets()
    const { keys, haveAliensChanged } = kernel.applyDump(dump.routes)
    for (const key of keys) writer.markDirty(key)
    this.#router.markUnannouncedDirty()
    if (which === 'first') this.#router.reselect(rib.prefixes())
    else if (this.#haveInterfacesChanged || haveAliensChanged) this.#reselectAll()
    else
      this.#router.reselectSoon(
        rib.prefixes(
          (selected) =>
            dependsOnHost(selected) && needsFrequentRecomputation(selected, paths.ownUnderlay),
        ),
      )
    kernel.failBlockedWrites((key) => wanted.isWanted(key))
  }

  handleDumpFailure(): void {
    this.#router.kernel.finishDump()
  }

  applyChanges(changes: readonly KernelChange[]): void {
    const drifted: RouteDrift[] = []
    for (const change of changes) this.#applyChange(change, drifted)
    const affectsRouting = changes.some(
      (change) =>
        'address' in change && canAddressAffectRouting(change.address, this.#relevanceChecks),
    )
    if (affectsRouting) {
      this.#updateLocalSubnets()
      this.#reselectAll()
    }
    const [first] = drifted
    if (!first) return
    const facts = { prefix: first.prefix.text, by: first.by, more: drifted.length - 1 }
    this.#context.note({ code: 'route-drifted', ...facts })
  }

  handleWriteResults(results: readonly RouteChangeResult[]): void {
    const { kernel, writer, checks } = this.#router
    let added = 0
    let removed = 0
    for (const result of results) {
      kernel.handleWriteResult(result)
      const { change, outcome } = result
      if (outcome === 'done' && !this.#isProbeRoute(change.key.prefix)) {
        if (change.type === 'add') added += 1
        else removed += 1
        checks.markAffectedRoutesStale(change.key.prefix)
      }
      // The desired route may have changed during the write, so queue it to be compared with the kernel's route again.
      // This is not a retry: failed writes are retried separately.
      writer.markDirty(change.key)
    }
    if (added + removed > 0) {
      this.#cacheInvalidator.invalidate('written')
      this.#context.note({ code: 'routes-written', added, removed })
    }
    if (results.some(({ outcome }) => outcome === 'forbidden')) {
      this.#context.note({ code: 'kernel-forbidden' })
    }
  }

  handleNextHopAnswers(answers: readonly NextHopAnswer[]): void {
    const { rib, nextHops, host } = this.#router
    const links = nextHops.links()
    // Ignore lookups that resolve to our own tunnel devices. Otherwise a next hop inside a prefix that we route into
    // WireGuard would appear to be directly connected.
    const moved = answers.flatMap(({ question, ifindex }) => {
      const isOwn = ifindex !== undefined && this.#router.isTunnelDevice(host.nameOf(ifindex))
      return nextHops.storeLookupResult({ question, ifindex: isOwn ? undefined : ifindex })
    })
    this.#router.refreshRoutesVia(moved)
    for (const address of moved) this.#router.reselect(rib.covering(address))
    if (!isDeepEqual(links, nextHops.links())) this.#cacheInvalidator.invalidate('next-hop-moved')
  }

  /**
   * True if the prefix belongs to a temporary route for probing the path to another host. A probe route is a /32 or
   * /128 for one of the first two addresses of a claimed subnet. Containers never get those addresses.
   */
  #isProbeRoute({ family, first, last }: Prefix): boolean {
    const around = first === last ? this.#router.rib.covering(address(family, first)) : []
    return around.some(
      (subnet) => this.#router.rib.get(subnet)?.kind === 'claim' && first - subnet.first < 2n,
    )
  }

  #applyChange(change: KernelChange, drifted: RouteDrift[]): void {
    const { rib, writer, host, locals } = this.#router
    this.#invalidateCachesFor(change)
    switch (change.type) {
      case 'route-added':
      case 'route-removed':
        writer.handleRouteChange(change.route, change.type, drifted)
        if (change.route.owned || !locals.isInPools(change.route.prefix)) return
        return this.#router.reselect(rib.overlapping(change.route.prefix))
      case 'link-changed':
        host.putLink(change.link)
        return this.#handleLinkChange(change.link.name)
      case 'link-removed':
        host.dropLink(change.ifindex)
        return this.#handleLinkChange(change.name)
      case 'address-added':
        return host.addAddress(change.address)
      case 'address-removed':
        return host.removeAddress(change.address)
    }
  }

  #invalidateCachesFor(change: KernelChange): void {
    const count = change.type === 'foreign-routes-changed' ? change.count : 1
    for (const cause of classifyKernelChange(change, this.#relevanceChecks)) {
      this.#cacheInvalidator.invalidate(cause, count)
      this.#haveInterfacesChanged ||= /^(link|address)-/.test(cause)
    }
  }

  #handleLinkChange(name: string): void {
    if (this.#router.isTunnelDevice(name)) this.#router.refreshAllRoutes()
  }

  #updateLocalSubnets(): void {
    const isOfPool = (subnet: Prefix) =>
      this.#context.config.pools.some((pool) => isSubnetOfPool(pool, subnet))
    this.#router.paths.subnets = this.#router.locals.bridgeSubnets.filter(isOfPool)
  }

  #isLinkRelevant({ ifindex, name }: Link): boolean {
    if (ifindex === this.#router.uplinkIfindex || name === this.#context.config.bridge) return true
    if (this.#router.isTunnelDevice(name)) return true
    if (this.#router.nextHops.usesLink(ifindex)) return true
    for (const { target } of this.#router.kernel.fib.allAliens()) {
      // We do not know which interfaces a multipath route uses, so assume that `ifindex` is one of them.
      if (target.type === 'other' && target.ifindex === undefined) return true
      if (target.type !== 'unreachable' && target.ifindex === ifindex) return true
    }
    return false
  }

  #reselectAll(): void {
    this.#haveInterfacesChanged = false
    this.#router.markUnannouncedDirty()
    this.#router.reselectSoon(this.#router.rib.prefixes(dependsOnHost))
  }
}
