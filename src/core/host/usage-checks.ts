/** Verifies through route lookups that the kernel actually uses the installed routes. */

import { type Address, address } from '../ip/address.ts'
import { contains, hostPrefix, type Prefix } from '../ip/prefix.ts'
import { type KernelRoutes, keyText } from '../kernel/kernel-routes.ts'
import type { Host, LocalNetworks } from '../kernel/networks.ts'
import type { RouteKey, UsageAnswer } from '../kernel/route.ts'
import { routeText } from '../kernel/route-text.ts'
import type { Paths } from '../paths/paths.ts'
import { batchSize } from '../step/backlog.ts'
import type { Context } from '../step/context.ts'
import { OwnRoutes } from './own-routes.ts'
import type { Rib, WantedFib } from './rib.ts'
import type { Staleness } from './staleness.ts'
import { isMissing, Usage } from './usage.ts'

interface UsageWorld {
  readonly host: Host
  readonly locals: LocalNetworks
  readonly paths: Paths
  readonly rib: Rib
  readonly wanted: WantedFib
  readonly kernel: KernelRoutes
  readonly staleness: Staleness
  /** This host's subnets and announced prefixes. */
  ownPrefixes(): readonly Prefix[]
  /** Called when the kernel's use of a route has changed. */
  changed(prefix: Prefix): void
}

export class UsageChecks {
  readonly usage: Usage
  readonly #context: Context
  readonly #world: UsageWorld
  readonly #ownRoutes: OwnRoutes
  /** Keys of routes that the kernel did not use, as if they did not exist. */
  readonly #missed = new Set<string>()

  constructor(context: Context, world: UsageWorld) {
    const { config } = context
    const { host, locals, paths, rib, ownPrefixes } = world
    this.#context = context
    this.#world = world
    const isApart = (address: Address) =>
      host.has(address) ||
      rib.get(hostPrefix(address)) !== undefined ||
      paths.isTestRoute(hostPrefix(address))
    const poolOf = (prefix: Prefix) =>
      config.pools.find((pool) => contains(pool.prefix, prefix))?.prefix.text
    this.#ownRoutes = new OwnRoutes(context, {
      locals,
      prefixes: ownPrefixes,
      isApart,
      poolOf,
    })
    this.usage = new Usage({
      table: config.table,
      changed: world.changed,
      aliensWithin: (prefix) => this.#insiders(prefix),
      isApart,
      poolOf,
    })
  }

  markAllStale(): void {
    const { kernel, wanted } = this.#world
    this.#ownRoutes.isStale = true
    for (const key of kernel.fib.allOwned()) if (!wanted.isFallback(key)) this.usage.markStale(key)
  }

  /**
   * Schedules a check of an announced route that is already installed. A route left by an earlier run needs no write,
   * and would otherwise never be checked.
   */
  selected(key: RouteKey): void {
    if (!this.#world.kernel.fib.owned(key) || this.usage.isKnown(key)) return
    this.usage.markStale(key)
    this.#world.staleness.raise('route-found')
  }

  forget(key: RouteKey): void {
    this.#missed.delete(keyText(key))
  }

  ownPrefixesChanged(): void {
    this.#ownRoutes.isStale = true
    this.#world.staleness.raise('route-found')
  }

  /**
   * Schedules checks of the routes that a change to `prefix` can affect: the covering routes, and the route to the same
   * prefix, which an outdated metric may shadow.
   */
  markStaleAround(prefix: Prefix): void {
    for (const around of [
      prefix,
      ...this.#world.rib.covering(address(prefix.family, prefix.first)),
    ])
      this.usage.markStale(this.#world.wanted.keyOf(around))
  }

  /** Asks how the kernel uses the present routes, once no writes are pending. */
  ask(): void {
    const questions = this.usage.ask(
      (key) =>
        this.#world.wanted.isSelected(key) && this.#world.kernel.fib.owned(key) !== undefined,
    )
    questions.push(...this.#ownRoutes.ask())
    if (questions.length > 0) this.#context.emit({ type: 'look-up-usage', questions })
  }

  answered(answers: readonly UsageAnswer[]): void {
    const asked = new Set(this.#missed)
    for (const given of answers) {
      if (this.#ownRoutes.take(given)) continue
      const answer = this.#asWanted(given)
      const key = keyText(answer.question.key)
      // The kernel may have silently removed our route. Request a dump, after which the lookup is repeated.
      if (!isMissing(answer)) this.#missed.delete(key)
      else if (!asked.has(key)) {
        this.#missed.add(key)
        this.#world.staleness.raise('route-missing')
        continue
      }
      this.usage.answer(answer)
    }
    if (answers.length >= batchSize) this.ask()
  }

  /**
   * Attributes two ambiguous results to our own route. EHOSTUNREACH is expected for an unreachable route, and a dead
   * route is expected on a bridge without containers.
   */
  #asWanted(answer: UsageAnswer): UsageAnswer {
    const { question, use } = answer
    if (use.type === 'ours') return answer
    const wanted = this.#world.wanted.of(question.key)?.target.type
    const isRejected = use.type === 'none' && use.error === 'EHOSTUNREACH'
    const isOurs =
      (isRejected && wanted === 'unreachable') || (use.type === 'dead' && wanted === 'on-link')
    return isOurs ? { question, use: { type: 'ours' } } : answer
  }

  *#insiders(prefix: Prefix): Generator<{ prefix: Prefix; text: string }> {
    const { kernel, host, locals } = this.#world
    for (const alien of kernel.aliensWithin(prefix)) {
      // Skip the host route that IPv6 creates for the gateway address that we keep from a lost subnet.
      if (alien.prefix.first === alien.prefix.last && locals.isLeaving(alien.prefix)) continue
      yield { prefix: alien.prefix, text: routeText(alien, host.nameOf) }
    }
  }
}
