/** Keeps the table as the last review has found it, and tells which connections it has left behind. */

import type { Base } from '../../../core/feature-part.ts'
import { tableResource } from '../../../core/host/firewall.ts'
import type { Address, Family } from '../../../core/ip/address.ts'
import type { Context } from '../../../core/step/context.ts'
import { isEqual } from '../../../core/step/equal.ts'
import type { Backends } from './backends.ts'
import { isIn } from './ranges.ts'
import { contentsOf, type Layout } from './rules.ts'
import { type ServicesState, servicesTable } from './table.ts'

type HostLayout = Omit<Layout, 'families' | 'spreads' | 'bridge'>

/** An entry of the kernel's connection tracking. */
export interface Flow {
  readonly original: Readonly<Record<'from' | 'to', bigint>>
  readonly reply: Readonly<Record<'from' | 'to', bigint>>
  readonly protocol: number
  readonly isAnswered: boolean
}

interface Written {
  /** Increases when translated connections may have become stale. */
  readonly removals: number
  /** Others may have too when this changes. */
  readonly ranges: string
  readonly lan: readonly Address[]
}

/** TCP and SCTP. */
const connectionProtocols = [6, 132]

export class Ruleset {
  /** Undefined while the kernel is not known to have the rules. */
  written: Written | undefined
  readonly #context: Context
  readonly #base: Base
  readonly #backends: Backends
  readonly #writtenBy = new WeakMap<ServicesState, Written>()
  #layout: HostLayout | undefined
  #state: ServicesState | undefined
  #revision = 0
  /** Counts the changes of this host's own layout. */
  #ownRevision = 0
  #isStale = true
  #hasFailed = false

  /** `checking` is called whenever the host may have changed. */
  constructor(context: Context, base: Base, backends: Backends, checking: () => void) {
    this.#context = context
    this.#base = base
    this.#backends = backends
    const resource = tableResource(context, servicesTable, () => {
      checking()
      return this.#desired()
    })
    base.kernel.keepTable({
      ...resource,
      spacingMs: 20,
      applied: (state: ServicesState | undefined, outcome) => {
        const before = this.written
        this.#hasFailed = outcome.error !== ''
        this.written = state && !this.#hasFailed ? this.#writtenBy.get(state) : undefined
        if (!isEqual(before, this.written)) context.note({ code: 'services-written' })
        resource.applied?.(state, outcome)
      },
    })
  }

  get isPending(): boolean {
    return this.#isWanted && !this.written && !this.#hasFailed
  }

  /** True if the kernel is not going to have the rules. */
  get isAway(): boolean {
    return this.#hasFailed || this.#base.kernel.router.mode === 'purged'
  }

  spreadsChanged(): void {
    this.#isStale = true
  }

  update(layout: HostLayout): void {
    if (!isEqual(layout, this.#layout)) {
      this.#ownRevision += 1
      this.#isStale = true
    }
    this.#layout = layout
    this.#context.wake('host')
  }

  /** A connection stays while its container lives. What has none, and what has not been answered, moves to a ready one. */
  isStale(family: Family, { original, reply, protocol, isAnswered }: Flow): boolean {
    const { ranges = [], lan = [], sides = [], backends = [] } = this.#layout ?? {}
    const called = { family, value: original.to }
    const isAt = (value: bigint) => (each: Address) =>
      each.family === family && each.value === value
    const onLan = lan.find(({ address }) => isAt(original.to)(address))
    if (!this.#context.isInSync || !(onLan ? reply.from !== original.to : isIn(ranges, called)))
      return false
    const served = this.#backends.at(called)
    const isLiving = onLan ? backends.some(isAt(reply.from)) : served?.living.has(reply.from)
    if (!isLiving) return true
    if (isAnswered && connectionProtocols.includes(protocol)) return false
    const [, own] =
      (isAnswered ? undefined : sides.find(([side]) => isAt(original.from)(side))) ?? []
    // The container has called before the rules knew its side address.
    if (own && own.value !== reply.to && own.value !== reply.from) return true
    return !(onLan ?? served?.spread)?.targets.some(isAt(reply.from))
  }

  get #isWanted(): boolean {
    const isOff = this.#base.kernel.router.mode === 'purged'
    return !isOff && (this.#layout?.ranges.length || this.#layout?.lan.length || 0) > 0
  }

  #desired(): ServicesState | undefined | 'undecided' {
    const layout = this.#layout
    const { isInSync, config } = this.#context
    // Stored records may be older than the rules of the last run.
    if (!layout || (!isInSync && this.#base.kernel.router.mode !== 'purged')) return 'undecided'
    if (!this.#isWanted) return undefined
    const removals = this.#backends.removals + this.#ownRevision
    if (!this.#isStale && this.#state && this.#writtenBy.get(this.#state)?.removals === removals)
      return this.#state
    const contents = contentsOf({
      ...layout,
      families: config.pools.map(({ prefix }) => prefix.family),
      bridge: config.bridge,
      spreads: this.#backends.spreads.filter(({ address }) => isIn(layout.ranges, address)),
    })
    this.#revision += 1
    this.#isStale = false
    this.#state = { revision: this.#revision, contents }
    this.#writtenBy.set(this.#state, {
      removals,
      ranges: layout.ranges.map(({ text }) => text).join(),
      lan: layout.lan.flatMap(({ address, targets }) => (targets.length > 0 ? address : [])),
    })
    return this.#state
  }
}
