/** Verifies through route lookups that the kernel actually uses the installed routes. */

import { type Address, address } from '../ip/address.ts'
import { contains, type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import { routeKeyString } from '../kernel/fib-view.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type { KernelRoutes } from '../kernel/kernel-routes.ts'
import type { LocalNetworks } from '../kernel/local-networks.ts'
import type { EffectiveRouteResult, RouteKey } from '../kernel/route.ts'
import { formatIpRoute } from '../kernel/route-text.ts'
import type { PathTable } from '../paths/path-table.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { kernelRequestBatchSize } from '../step/batched-work-queue.ts'
import { EffectiveRouteCache, lookupSuggestsRouteIsMissing } from './effective-route-cache.ts'
import type { KernelCacheInvalidator } from './kernel-cache-invalidator.ts'
import { LocalRouteChecker } from './local-route-checker.ts'
import type { Rib } from './rib.ts'
import type { WantedFib } from './wanted-fib.ts'

interface EffectiveRouteCheckerDeps {
  readonly host: HostInterfaces
  readonly locals: LocalNetworks
  readonly paths: PathTable
  readonly rib: Rib
  readonly wanted: WantedFib
  readonly kernel: KernelRoutes
  readonly cacheInvalidator: KernelCacheInvalidator
  /** This host's subnets and announced prefixes. */
  ownPrefixes(): readonly Prefix[]
  /** Called when route lookups show a change in whether the kernel uses our route to the prefix. */
  onUsageChanged(prefix: Prefix): void
}

export class EffectiveRouteChecker {
  readonly usage: EffectiveRouteCache
  readonly #context: AgentContext
  readonly #deps: EffectiveRouteCheckerDeps
  readonly #localRouteChecker: LocalRouteChecker
  /** The keys of our routes that a kernel lookup did not find. */
  readonly #missingRouteKeys = new Set<string>()

  constructor(context: AgentContext, deps: EffectiveRouteCheckerDeps) {
    const { config } = context
    const { host, locals, paths, rib, ownPrefixes } = deps
    this.#context = context
    this.#deps = deps
    const hasHostRoute = (address: Address) =>
      host.hasAddress(address) ||
      rib.get(singleAddressPrefix(address)) !== undefined ||
      paths.isTestRoute(singleAddressPrefix(address))
    const poolOf = (prefix: Prefix) =>
      config.pools.find((pool) => contains(pool.prefix, prefix))?.prefix.text
    this.#localRouteChecker = new LocalRouteChecker(context, {
      locals,
      prefixes: ownPrefixes,
      hasHostRoute,
      poolOf,
    })
    this.usage = new EffectiveRouteCache({
      table: config.table,
      onUsageChanged: deps.onUsageChanged,
      aliensWithin: (prefix) => this.#alienRoutesWithin(prefix),
      hasHostRoute,
      poolOf,
    })
  }

  markAllStale(): void {
    const { kernel, wanted } = this.#deps
    this.#localRouteChecker.isStale = true
    for (const key of kernel.fib.allOwned()) if (!wanted.isCatchAll(key)) this.usage.markStale(key)
  }

  /**
   * Schedules a lookup to check that the kernel uses an installed route. Lookups normally follow a write, so a route
   * left by an earlier run would otherwise never be checked.
   */
  scheduleFirstLookup(key: RouteKey): void {
    if (!this.#deps.kernel.fib.ownedRoute(key) || this.usage.isKnown(key)) return
    this.usage.markStale(key)
    this.#deps.cacheInvalidator.invalidate('route-found')
  }

  forget(key: RouteKey): void {
    this.#missingRouteKeys.delete(routeKeyString(key))
  }

  handleOwnPrefixesChange(): void {
    this.#localRouteChecker.isStale = true
    this.#deps.cacheInvalidator.invalidate('route-found')
  }

  /**
   * Schedules lookups for the routes that a change to `prefix` can affect: our route to that prefix, and our routes
   * that cover it.
   */
  markAffectedRoutesStale(prefix: Prefix): void {
    for (const around of [prefix, ...this.#deps.rib.covering(address(prefix.family, prefix.first))])
      this.usage.markStale(this.#deps.wanted.keyOf(around))
  }

  /**
   * Asks the kernel for route lookups, to check that it really uses the routes that we installed. Call this method
   * only when no route writes are pending.
   */
  requestLookups(): void {
    const questions = this.usage.takeDueLookups(
      (key) =>
        this.#deps.wanted.isWanted(key) && this.#deps.kernel.fib.ownedRoute(key) !== undefined,
    )
    questions.push(...this.#localRouteChecker.takeDueLookups())
    if (questions.length > 0) this.#context.emit({ type: 'look-up-usage', questions })
  }

  handleLookupResults(answers: readonly EffectiveRouteResult[]): void {
    const alreadyMissing = new Set(this.#missingRouteKeys)
    for (const given of answers) {
      if (this.#localRouteChecker.handleLookupResult(given)) continue
      const answer = this.#acceptExpectedFailure(given)
      const key = routeKeyString(answer.question.key)
      // If the lookup misses our route, the kernel may have removed it silently. Reread the routing table once, and
      // then look again.
      if (!lookupSuggestsRouteIsMissing(answer)) this.#missingRouteKeys.delete(key)
      else if (!alreadyMissing.has(key)) {
        this.#missingRouteKeys.add(key)
        this.#deps.cacheInvalidator.invalidate('route-missing')
        continue
      }
      this.usage.recordLookupResult(answer)
    }
    if (answers.length >= kernelRequestBatchSize) this.requestLookups()
  }

  /**
   * Reinterprets a failed route lookup as "our route is in use" in the two cases where our route causes the failure:
   * - We installed an `unreachable` route, and the lookup fails with EHOSTUNREACH.
   * - Our route to the bridge is reported as dead, because a bridge without containers has no carrier.
   */
  #acceptExpectedFailure(answer: EffectiveRouteResult): EffectiveRouteResult {
    const { question, use } = answer
    if (use.type === 'ours') return answer
    const wanted = this.#deps.wanted.routeFor(question.key)?.target.type
    const isRejected = use.type === 'none' && use.error === 'EHOSTUNREACH'
    const isOurs =
      (isRejected && wanted === 'unreachable') || (use.type === 'dead' && wanted === 'on-link')
    return isOurs ? { question, use: { type: 'ours' } } : answer
  }

  *#alienRoutesWithin(prefix: Prefix): Generator<{ prefix: Prefix; text: string }> {
    const { kernel, host, locals } = this.#deps
    for (const alien of kernel.aliensWithin(prefix)) {
      // Skip the kernel's own /128 route to the gateway address of our former subnet. It would be mistaken for another
      // program's route.
      if (alien.prefix.first === alien.prefix.last && locals.isOwnedBridgeSubnet(alien.prefix))
        continue
      yield { prefix: alien.prefix, text: formatIpRoute(alien, host.nameOf) }
    }
  }
}
