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
import type { AgentContext } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import { lacksNextHopOrInvolvesNat } from './rib.ts'
import type { RouteDrift } from './route-writer.ts'
import type { Router } from './router.ts'
import {
  canAddressAffectRouting,
  classifyKernelChange,
  type KernelCacheInvalidator,
  type KernelCacheName,
  type KernelChangeRelevanceChecks,
} from './staleness.ts'

export class KernelEventHandler {
  readonly #context: AgentContext
  readonly #router: Router
  readonly #staleness: KernelCacheInvalidator
  readonly #situation: KernelChangeRelevanceChecks = {
    link: (ifindex) => this.#router.host.link(ifindex),
    matters: (link) => this.#matters(link),
    seeksLinks: () => this.#router.nextHops.anyOffLink(),
    anyObstacle: () => this.#router.kernel.anyObstacle,
  }
  /**
   * True if one of this host's interfaces or addresses has changed since we last selected the routes for all prefixes.
   */
  #isOutdated = false

  constructor(context: AgentContext, router: Router, staleness: KernelCacheInvalidator) {
    this.#context = context
    this.#router = router
    this.#staleness = staleness
  }

  wantDump(): void {
    this.#router.kernel.forgetTries()
    this.#router.kernel.needDump()
  }

  /**
   * Schedules a refresh of one cache of kernel state. Does nothing if another component is responsible for that cache.
   */
  refresh(cache: KernelCacheName): void {
    const { kernel, nextHops, writer, checks } = this.#router
    if (cache === 'fib') kernel.needDump()
    if (cache === 'next-hops') {
      nextHops.markStale()
      for (const { key, outcome } of kernel.failures) {
        if (outcome === 'alien') continue
        kernel.retry(key)
        writer.mark(key)
      }
      if (this.#isOutdated) this.#reselectAll()
    }
    if (cache === 'usage') checks.markAllStale()
  }

  /**
   * Applies a kernel dump. The first dump evaluates all routes; later dumps re-evaluate only the routes that may have
   * changed.
   */
  dumped(dump: KernelDump, which: 'first' | 'later'): void {
    const { rib, kernel, wanted, writer, host, paths } = this.#router
    // Detect interface and address changes before replacing the cached state. A dump may show a change before its
    // netlink notification arrives, and the notification would then look like a no-op.
    if (which === 'later') for (const change of host.changesTo(dump)) this.#raise(change)
    host.replace(dump)
    this.#findSubnets()
    const { keys, hasOtherAliens } = kernel.dumped(dump.routes)
    for (const key of keys) writer.mark(key)
    this.#router.markUnannounced()
    if (which === 'first') this.#router.reselect(rib.prefixes())
    else if (this.#isOutdated || hasOtherAliens) this.#reselectAll()
    else
      this.#router.reselectSoon(
        rib.prefixes((selected) => lacksNextHopOrInvolvesNat(selected, paths.here)),
      )
    kernel.giveUpBlocked((key) => wanted.isSelected(key))
  }

  dumpFailed(): void {
    this.#router.kernel.dumpEnded()
  }

  changed(changes: readonly KernelChange[]): void {
    const drifted: RouteDrift[] = []
    for (const change of changes) this.#change(change, drifted)
    const isConcerned = changes.some(
      (change) => 'address' in change && canAddressAffectRouting(change.address, this.#situation),
    )
    if (isConcerned) {
      this.#findSubnets()
      this.#reselectAll()
    }
    const [first] = drifted
    if (!first) return
    const facts = { prefix: first.prefix.text, by: first.by, more: drifted.length - 1 }
    this.#context.note({ code: 'route-drifted', ...facts })
  }

  applied(results: readonly RouteChangeResult[]): void {
    const { kernel, writer, checks } = this.#router
    let added = 0
    let removed = 0
    for (const result of results) {
      kernel.applied(result)
      const { change, outcome } = result
      if (outcome === 'done' && !this.#isForTests(change.key.prefix)) {
        if (change.type === 'add') added += 1
        else removed += 1
        checks.markStaleAround(change.key.prefix)
      }
      // The desired route may have changed during the write, so queue it to be compared with the kernel's route again.
      // This is not a retry: failed writes are retried separately.
      writer.mark(change.key)
    }
    if (added + removed > 0) {
      this.#staleness.raise('written')
      this.#context.note({ code: 'routes-written', added, removed })
    }
    if (results.some(({ outcome }) => outcome === 'forbidden')) {
      this.#context.note({ code: 'kernel-forbidden' })
    }
  }

  lookedUp(answers: readonly NextHopAnswer[]): void {
    const { rib, nextHops, host } = this.#router
    const links = nextHops.links()
    // Ignore lookups that resolve to our own tunnel devices. Otherwise a next hop inside a prefix that we route into
    // WireGuard would appear to be directly connected.
    const moved = answers.flatMap(({ question, ifindex }) => {
      const isOwn = ifindex !== undefined && this.#router.isDevice(host.nameOf(ifindex))
      return nextHops.answer({ question, ifindex: isOwn ? undefined : ifindex })
    })
    this.#router.touchUsersOf(moved)
    for (const address of moved) this.#router.reselect(rib.covering(address))
    if (!isEqual(links, nextHops.links())) this.#staleness.raise('next-hop-moved')
  }

  /**
   * True if the prefix belongs to a temporary route for probing the path to another host. A probe route is a /32 or
   * /128 for one of the first two addresses of a claimed subnet. Containers never get those addresses.
   */
  #isForTests({ family, first, last }: Prefix): boolean {
    const around = first === last ? this.#router.rib.covering(address(family, first)) : []
    return around.some(
      (subnet) => this.#router.rib.get(subnet)?.kind === 'claim' && first - subnet.first < 2n,
    )
  }

  #change(change: KernelChange, drifted: RouteDrift[]): void {
    const { rib, writer, host, locals } = this.#router
    this.#raise(change)
    switch (change.type) {
      case 'route-added':
      case 'route-removed':
        writer.routeChanged(change.route, change.type, drifted)
        if (change.route.owned || !locals.isInPools(change.route.prefix)) return
        return this.#router.reselect(rib.overlapping(change.route.prefix))
      case 'link-changed':
        host.putLink(change.link)
        return this.#linkMoved(change.link.name)
      case 'link-removed':
        host.dropLink(change.ifindex)
        return this.#linkMoved(change.name)
      case 'address-added':
        return host.putAddress(change.address)
      case 'address-removed':
        return host.dropAddress(change.address)
    }
  }

  #raise(change: KernelChange): void {
    const count = change.type === 'foreign-routes-changed' ? change.count : 1
    for (const cause of classifyKernelChange(change, this.#situation)) {
      this.#staleness.raise(cause, count)
      this.#isOutdated ||= /^(link|address)-/.test(cause)
    }
  }

  #linkMoved(name: string): void {
    if (this.#router.isDevice(name)) this.#router.touchAll()
  }

  #findSubnets(): void {
    const isOfPool = (subnet: Prefix) =>
      this.#context.config.pools.some((pool) => isSubnetOfPool(pool, subnet))
    this.#router.paths.subnets = this.#router.locals.subnets.filter(isOfPool)
  }

  #matters({ ifindex, name }: Link): boolean {
    if (ifindex === this.#router.uplink || name === this.#context.config.bridge) return true
    if (this.#router.isDevice(name)) return true
    if (this.#router.nextHops.usesLink(ifindex)) return true
    for (const { target } of this.#router.kernel.fib.allAliens()) {
      // We do not know which interfaces a multipath route uses, so assume that `ifindex` is one of them.
      if (target.type === 'other' && target.ifindex === undefined) return true
      if (target.type !== 'unreachable' && target.ifindex === ifindex) return true
    }
    return false
  }

  #reselectAll(): void {
    this.#isOutdated = false
    this.#router.markUnannounced()
    this.#router.reselectSoon(this.#router.rib.prefixes())
  }
}
