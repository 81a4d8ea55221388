/**
 * Checks the kernel's routing for this host's own subnets and announced prefixes. Packets for each network must go to
 * the local interface on which it is configured.
 */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { LocalNetworks } from '../kernel/local-networks.ts'
import type { EffectiveRouteQuery, EffectiveRouteResult } from '../kernel/route.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Problem } from '../vocabulary/note.ts'
import { sampleAddressesIn } from './effective-route-cache.ts'

export interface LocalRouteCheckerDeps {
  readonly locals: LocalNetworks
  /** Returns this host's subnets and announced prefixes. */
  prefixes(): readonly Prefix[]
  /**
   * True if the address has its own /32 or /128 route. A lookup would return that route, so the address cannot be used
   * to test the route to the enclosing prefix.
   */
  hasHostRoute(address: Address): boolean
  poolOf(prefix: Prefix): string | undefined
}

/**
 * A sentinel route metric that no real route has. It tags the route lookups made by this class, so that it can
 * recognize their results.
 */
const sentinelMetric = -1

export class LocalRouteChecker {
  readonly #context: AgentContext
  readonly #deps: LocalRouteCheckerDeps
  #queried = new Set<string>()
  /** True if the route lookups must be repeated, because this host's prefixes or the kernel's state have changed. */
  isStale = false

  constructor(context: AgentContext, deps: LocalRouteCheckerDeps) {
    this.#context = context
    this.#deps = deps
  }

  /**
   * Returns the route lookups that check this host's own prefixes. Checks only prefixes that are attached to a local
   * interface. For a prefix behind a router, only the operator knows the correct route.
   */
  takeDueLookups(): EffectiveRouteQuery[] {
    if (!this.isStale) return []
    this.isStale = false
    const { locals, prefixes, hasHostRoute } = this.#deps
    const questions = prefixes().flatMap((prefix) => {
      const destination = [...sampleAddressesIn(prefix)].find((sample) => !hasHostRoute(sample))
      const isAttached = locals.linksAttachedTo(prefix).some(({ up }) => up)
      return destination && isAttached
        ? { key: { prefix, metric: sentinelMetric }, destination }
        : []
    })
    const queried = new Set(questions.map(({ key }) => key.prefix.text))
    for (const text of this.#queried)
      if (!queried.has(text)) this.#context.reportProblems(`own-route/${text}`)
    this.#queried = queried
    return questions
  }

  /**
   * Handles the result of a kernel route lookup, and reports any problem that it reveals. Returns false if another
   * component requested the lookup.
   */
  handleLookupResult(answer: EffectiveRouteResult): boolean {
    const { key } = answer.question
    if (key.metric !== sentinelMetric) return false
    if (this.#queried.has(key.prefix.text))
      this.#context.reportProblems(`own-route/${key.prefix.text}`, this.#problemOf(answer))
    return true
  }

  /**
   * Returns the problem that a route lookup reveals, if any. A failed lookup is normal if the interface has no
   * carrier, as with an empty bridge.
   */
  #problemOf({ question, use }: EffectiveRouteResult): Problem | undefined {
    const { prefix } = question.key
    const { locals, poolOf } = this.#deps
    const pool = poolOf(prefix)
    const links = locals.linksAttachedTo(prefix)
    const note = (by: string, isInPool: boolean): Problem => ({
      code: 'route-shadowed',
      prefix: prefix.text,
      by,
      part: 'all',
      isInPool,
      ...(pool && { pool }),
    })
    if (use.type === 'none' && links.some(({ carrier }) => carrier))
      return note(`no route (${use.error})`, false)
    if (use.type !== 'other' || links.some(({ ifindex }) => ifindex === use.ifindex))
      return undefined
    return use.otherTable === undefined ? undefined : note(use.route, !!poolOf(use.prefix))
  }
}
