/** Keeps the services' nftables table up to date, and identifies the connections that its changes have made stale. */

import type { Base } from '../../../core/feature-part.ts'
import { nftTableResource } from '../../../core/host/firewall.ts'
import type { Address, Family } from '../../../core/ip/address.ts'
import type { AgentContext } from '../../../core/step/context.ts'
import { isEqual } from '../../../core/step/equal.ts'
import type { ServiceBackends } from './backends.ts'
import { isInRanges } from './ranges.ts'
import { buildServiceRules } from './rules.ts'
import { type ConntrackFlow, isFlowStale, type LocalServiceRuleInputs } from './stale-flows.ts'
import { servicesTable, type TableContentsWithRevision } from './table.ts'

interface Written {
  /**
   * A counter that increases when this host's own state changes, such as its containers. This is its value at the time
   * when the rules were built.
   */
  readonly ownRevision: number
  /**
   * A counter that increases when conntrack entries may have become stale, for example because a backend was removed.
   */
  readonly removals: number
  /**
   * A counter that increases whenever the set of addresses covered by the NAT rules changes. Existing connections to a
   * newly covered address bypass NAT, so their conntrack entries must be removed.
   */
  readonly coverage: number
  readonly lan: readonly Address[]
}

export class ServiceRuleset {
  /**
   * Describes the services' nftables rules as last written. Undefined if we cannot be sure that the kernel has them.
   */
  written: Written | undefined
  readonly #context: AgentContext
  readonly #base: Base
  readonly #backends: ServiceBackends
  readonly #writtenBy = new WeakMap<TableContentsWithRevision, Written>()
  #layout: LocalServiceRuleInputs | undefined
  #state: TableContentsWithRevision | undefined
  #revision = 0
  /** Counts the changes on this host that affect the service rules, such as a new container. */
  #ownRevision = 0
  #coverage = 0
  #isStale = true
  #hasFailed = false

  /**
   * `onApplied` is called when an nftables write fails, or when it changes the installed service rules
   * (`this.written`).
   */
  constructor(context: AgentContext, base: Base, backends: ServiceBackends, onApplied: () => void) {
    this.#context = context
    this.#base = base
    this.#backends = backends
    const resource = nftTableResource(context, servicesTable, () => this.#desired())
    base.kernel.keepTable({
      ...resource,
      spacingMs: 20,
      applied: (state: TableContentsWithRevision | undefined, outcome) => {
        const before = this.written
        this.#hasFailed = outcome.error !== undefined
        this.written = state && !this.#hasFailed ? this.#writtenBy.get(state) : undefined
        const hasChanged = !isEqual(before, this.written)
        if (hasChanged) context.note({ code: 'services-written' })
        if (hasChanged || this.#hasFailed) onApplied()
        resource.applied?.(state, outcome)
      },
    })
  }

  get isPending(): boolean {
    return this.#isWanted && !this.written && !this.#hasFailed
  }

  /** True while a change on this host, such as a new container, is waiting to be written to the nftables rules. */
  get isLayoutPending(): boolean {
    const canWrite = this.#isWanted && !this.#hasFailed && this.#base.lists.isInSync
    return canWrite && this.written?.ownRevision !== this.#ownRevision
  }

  /**
   * True if the services' nftables rules will not be installed, because writing them failed, or because `starling
   * purge` or `starling leave` has run.
   */
  get isAway(): boolean {
    return this.#hasFailed || this.#base.kernel.isPurged
  }

  backendSetsChanged(): void {
    this.#isStale = true
  }

  update(layout: LocalServiceRuleInputs): void {
    if (!isEqual(layout, this.#layout)) {
      this.#ownRevision += 1
      this.#isStale = true
    }
    if (!isEqual(coveredBy(layout), this.#layout && coveredBy(this.#layout))) this.#coverage += 1
    this.#layout = layout
    this.#context.wake('host')
  }

  isStale(family: Family, flow: ConntrackFlow): boolean {
    if (!this.#base.lists.isInSync || !this.#layout) return false
    const served = this.#backends.at({ family, value: flow.original.to })
    return isFlowStale({ ...flow, family }, this.#layout, served)
  }

  get #isWanted(): boolean {
    const isOff = this.#base.kernel.isPurged
    const { ranges = [], lan = [], backends = [] } = this.#layout ?? {}
    return !isOff && ranges.length + lan.length + backends.length > 0
  }

  #desired(): TableContentsWithRevision | undefined | 'undecided' {
    const layout = this.#layout
    const { config } = this.#context
    const { isInSync } = this.#base.lists
    // After a restart, leave the kernel's rules alone until other nodes have sent their current service lists. The
    // lists that we cached on disk may be older than the rules, so rebuilding the rules now could undo recent changes.
    if (!layout || (!isInSync && !this.#base.kernel.isPurged)) return 'undecided'
    if (!this.#isWanted) return undefined
    const removals = this.#backends.removals + this.#ownRevision
    if (!this.#isStale && this.#state && this.#writtenBy.get(this.#state)?.removals === removals)
      return this.#state
    const contents = buildServiceRules({
      ...layout,
      families: config.pools.map(({ prefix }) => prefix.family),
      bridge: config.bridge,
      backendSets: this.#backends.backendSets.filter(({ address }) =>
        isInRanges(layout.ranges, address),
      ),
    })
    this.#revision += 1
    this.#isStale = false
    this.#state = { revision: this.#revision, contents }
    this.#writtenBy.set(this.#state, {
      ownRevision: this.#ownRevision,
      removals,
      coverage: this.#coverage,
      lan: layout.lan.flatMap(({ address, forwards }) => (forwards.length > 0 ? address : [])),
    })
    return this.#state
  }
}

const coveredBy = ({ ranges, lan }: LocalServiceRuleInputs): unknown[] => [
  ranges,
  lan.filter(({ isHeld }) => isHeld),
]
