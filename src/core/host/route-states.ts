/** Determines the state of each wanted route, for the operator. */

import type { Prefix } from '../ip/prefix.ts'
import { type Failure, sameTarget, type Wanted } from '../kernel/kernel-routes.ts'
import type { KernelRoute, RouteKey } from '../kernel/route.ts'
import type { Problem } from '../note.ts'
import type { OffLink, PathView } from '../paths/findings.ts'
import type { NodeId } from '../records/record.ts'
import type { RouteState, RouteView } from '../view.ts'
import { isLeftOut, type Selected } from './rib.ts'
import type { Bypass } from './usage.ts'

export interface RouteFacts {
  selected(text: string): Selected | undefined
  /** True if the kernel has reported whether it uses the route. */
  isChecked(key: RouteKey): boolean
  keyOf(prefix: Prefix): RouteKey
  wanted(key: RouteKey): Wanted | undefined
  owned(key: RouteKey): KernelRoute | undefined
  alien(key: RouteKey): KernelRoute | undefined
  localNetwork(prefix: Prefix): string | undefined
  path(prefix: Prefix): PathView | undefined
  /** Why the next hop is out of reach. Undefined if it is reachable. */
  offLink(prefix: Prefix): OffLink | undefined
  failure(key: RouteKey): Failure | undefined
  bypass(key: RouteKey): Bypass | undefined
  /** The address at which the node is connected. Undefined if it is not. */
  connectionOf(node: NodeId): string | undefined
}

export class RouteStates {
  readonly #facts: RouteFacts
  readonly #reported = new Map<string, RouteState>()
  readonly #changed = new Set<string>()
  /** The routes that were not known to be in use after their last change. */
  readonly #unused = new Set<string>()

  constructor(facts: RouteFacts) {
    this.#facts = facts
  }

  /** The routes that may have a problem. A status need not check the thousands of others. */
  get open(): Selected[] {
    const texts = new Set([...this.#unused, ...this.#changed])
    return [...texts].flatMap((text) => this.#facts.selected(text) ?? [])
  }

  /** True if the kernel uses every route that is not refused. */
  get areInUse(): boolean {
    return this.open.every((selected) => {
      const state = this.of(selected)
      if (state === 'refused') return true
      if (!this.#isChecked(selected)) return false
      const bypass = this.#bypass(selected.prefix)
      // More specific routes rightly take their part of a prefix. That is reported, but is no fault.
      return state === 'installed' || (bypass?.type === 'shadowed' && bypass.part === 'some')
    })
  }

  /** Must be called whenever one of the facts about a route may have changed. */
  changed({ text }: Prefix): void {
    this.#changed.add(text)
  }

  /** Returns the problems of the routes that have entered a bad state since the last call. */
  takeNews(): Problem[] {
    const news: Problem[] = []
    for (const text of this.#changed) {
      this.#unused.delete(text)
      const selected = this.#facts.selected(text)
      if (!selected) continue
      const state = this.of(selected)
      if (state !== 'installed' || !this.#isChecked(selected)) this.#unused.add(text)
      // A retry that fails again is not reported.
      if (state === 'missing' || this.#reported.get(text) === state) continue
      this.#reported.set(text, state)
      const problem = this.problem(selected)
      if (problem) news.push(problem)
    }
    this.#changed.clear()
    return news
  }

  of({ prefix, outcome }: Selected): RouteState {
    const facts = this.#facts
    const key = facts.keyOf(prefix)
    if ('refusal' in outcome) return 'refused'
    if (facts.offLink(prefix)) return 'not-on-link'
    const wanted = facts.wanted(key)
    const owned = facts.owned(key)
    if (owned && wanted && sameTarget(owned.target, wanted.target)) {
      return facts.bypass(key)?.type ?? 'installed'
    }
    if (facts.alien(key)) return 'alien'
    const failure = facts.failure(key)
    // Until a dump shows what blocks it, the route only counts as missing.
    return failure && failure.outcome !== 'alien' ? failure.outcome : 'missing'
  }

  /** Called when the route is no longer wanted. Its next problem is reported again. */
  forget(prefix: Prefix): void {
    this.#reported.delete(prefix.text)
  }

  problem(selected: Selected): Problem | undefined {
    const { prefix, origin, outcome } = selected
    const route = { prefix: prefix.text, origin }
    // A node may keep thousands of addresses. The route to its subnet already reports a problem with the next hop.
    const isOneOfMany = selected.kind === 'kept'
    switch (this.of(selected)) {
      case 'refused': {
        if (!('refusal' in outcome) || isLeftOut(selected) || isOneOfMany) return undefined
        const { kind, name } = selected
        const by = this.#refusedFor(selected)
        const via = this.#facts.connectionOf(origin)
        return {
          ...{ code: 'route-refused', ...route, name, kind, why: outcome.refusal },
          ...(by !== undefined && { by }),
          ...(via !== undefined && { via }),
        }
      }
      case 'not-on-link': {
        const offLink = this.#offLink(selected)
        return offLink && !isOneOfMany
          ? { code: 'route-off-link', ...route, ...offLink }
          : undefined
      }
      case 'alien':
        return { code: 'route-alien', ...route }
      case 'shadowed':
        return this.#shadowNote(selected)
      case 'dead':
        return { code: 'route-dead', prefix: prefix.text }
      case 'failed':
        return { code: 'route-failed', prefix: prefix.text, error: this.#errorOf(prefix) }
      default:
        return undefined
    }
  }

  view(selected: Selected): RouteView {
    const { prefix, origin, name, kind, outcome } = selected
    const key = this.#facts.keyOf(prefix)
    const path = this.#facts.path(prefix)
    const state = this.of(selected)
    return {
      prefix,
      origin,
      name,
      kind,
      wanted: this.#facts.wanted(key)?.target,
      kernel: this.#facts.owned(key) ?? this.#facts.alien(key),
      state,
      refusal: 'refusal' in outcome ? outcome.refusal : undefined,
      refusedFor: this.#refusedFor(selected) ?? '',
      wrapped: path?.wrapped,
      path,
      offLink: state === 'not-on-link' ? this.#offLink(selected) : undefined,
      shadow: this.#bypass(prefix),
      error: this.#errorOf(prefix),
    }
  }

  #refusedFor({ prefix, outcome }: Selected): string | undefined {
    if (!('refusal' in outcome)) return undefined
    const isLocal = outcome.refusal === 'own-address' || outcome.refusal === 'local-network'
    return isLocal ? this.#facts.localNetwork(prefix) : outcome.by
  }

  #offLink({ prefix, outcome }: Selected): OffLink | undefined {
    if (!('hop' in outcome)) return undefined
    return this.#facts.offLink(prefix) ?? { nextHop: outcome.hop.address.text }
  }

  #shadowNote({ prefix, name }: Selected): Problem | undefined {
    const bypass = this.#bypass(prefix)
    if (bypass?.type !== 'shadowed') return undefined
    const { type: _, ...shadow } = bypass
    return { code: 'route-shadowed', prefix: prefix.text, name, ...shadow }
  }

  #isChecked({ prefix }: Selected): boolean {
    return this.#facts.isChecked(this.#facts.keyOf(prefix))
  }

  #bypass(prefix: Prefix): Bypass | undefined {
    return this.#facts.bypass(this.#facts.keyOf(prefix))
  }

  #errorOf(prefix: Prefix): string {
    return this.#facts.failure(this.#facts.keyOf(prefix))?.error ?? ''
  }
}

/** Describes an owned route that nobody announces, or one with an earlier metric. */
export const leftoverView = (kernel: KernelRoute): RouteView => ({
  prefix: kernel.prefix,
  origin: undefined,
  name: '',
  kind: 'leftover',
  wanted: undefined,
  kernel,
  state: 'leftover',
  refusal: undefined,
  refusedFor: '',
  shadow: undefined,
  error: '',
})
