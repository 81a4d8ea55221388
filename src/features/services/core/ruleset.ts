/** Keeps the services' nftables table up to date, and identifies the connections that its changes have made stale. */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { nftTableResource } from '../../../core/host/firewall-resource.ts'
import type { Address, Family } from '../../../core/ip/address.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import type { ServiceBackends } from './backends.ts'
import { buildServiceRules } from './rules.ts'
import { isInRanges } from './service-address-ranges.ts'
import { type ConntrackFlow, isFlowStale, type StaleFlowDetectionInputs } from './stale-flows.ts'
import { servicesTable, type TableContentsWithRevision } from './table.ts'

interface InstalledRules {
  /** The revision of this host's own state, such as its containers, from which the rules were built. */
  readonly ownRevision: number
  /**
   * A counter that increases when conntrack entries may have become stale, for example because a backend was removed.
   */
  readonly removalCount: number
  /**
   * A counter that increases whenever the set of addresses covered by the NAT rules changes. Existing connections to a
   * newly covered address bypass NAT, so their conntrack entries must be removed.
   */
  readonly coverageRevision: number
  readonly lan: readonly Address[]
}

export class ServiceRuleset {
  /**
   * Describes the services' nftables rules as last written. Undefined if we cannot be sure that the kernel has them.
   */
  installed: InstalledRules | undefined
  readonly #context: AgentContext
  readonly #base: Base
  readonly #backends: ServiceBackends
  readonly #summaryByTable = new WeakMap<TableContentsWithRevision, InstalledRules>()
  #inputs: StaleFlowDetectionInputs | undefined
  #cachedTable: TableContentsWithRevision | undefined
  #revision = 0
  /** Counts the changes on this host that affect the service rules, such as a new container. */
  #localRevision = 0
  #coverageRevision = 0
  #needsRebuild = true
  #hasFailed = false

  /**
   * `onApplied` is called when an nftables write fails, or when it changes the installed service rules
   * (`this.installed`).
   */
  constructor(context: AgentContext, base: Base, backends: ServiceBackends, onApplied: () => void) {
    this.#context = context
    this.#base = base
    this.#backends = backends
    const resource = nftTableResource(context, servicesTable, () => this.#desiredTable())
    base.kernel.maintainTable({
      ...resource,
      writeIntervalMsMin: 20,
      handleOutcome: (state: TableContentsWithRevision | undefined, outcome) => {
        const before = this.installed
        this.#hasFailed = outcome.error !== undefined
        this.installed = state && !this.#hasFailed ? this.#summaryByTable.get(state) : undefined
        const hasChanged = !isDeepEqual(before, this.installed)
        if (hasChanged) context.note({ code: 'services-written' })
        if (hasChanged || this.#hasFailed) onApplied()
        resource.handleOutcome?.(state, outcome)
      },
    })
  }

  get isPending(): boolean {
    return this.#isWanted && !this.installed && !this.#hasFailed
  }

  /** True while a change on this host, such as a new container, is waiting to be written to the nftables rules. */
  get isLocalChangePending(): boolean {
    const canWrite = this.#isWanted && !this.#hasFailed && this.#base.lists.isInSync
    return canWrite && this.installed?.ownRevision !== this.#localRevision
  }

  /**
   * True if the services' nftables rules will not be installed, because writing them failed, or because `starling
   * purge` or `starling leave` has run.
   */
  get isUnavailable(): boolean {
    return this.#hasFailed || this.#base.kernel.isPurged
  }

  handleBackendsChanged(): void {
    this.#needsRebuild = true
  }

  update(inputs: StaleFlowDetectionInputs): void {
    if (!isDeepEqual(inputs, this.#inputs)) {
      this.#localRevision += 1
      this.#needsRebuild = true
    }
    if (
      !isDeepEqual(
        addressesCoveredByNat(inputs),
        this.#inputs && addressesCoveredByNat(this.#inputs),
      )
    )
      this.#coverageRevision += 1
    this.#inputs = inputs
    this.#context.wake('host')
  }

  isFlowStale(family: Family, flow: ConntrackFlow): boolean {
    if (!this.#base.lists.isInSync || !this.#inputs) return false
    const served = this.#backends.at({ family, value: flow.original.to })
    return isFlowStale({ ...flow, family }, this.#inputs, served)
  }

  get #isWanted(): boolean {
    const isOff = this.#base.kernel.isPurged
    const { ranges = [], lan = [], backends = [] } = this.#inputs ?? {}
    return !isOff && ranges.length + lan.length + backends.length > 0
  }

  #desiredTable(): TableContentsWithRevision | undefined | 'undecided' {
    const inputs = this.#inputs
    const { config } = this.#context
    const { isInSync } = this.#base.lists
    // After a restart, leave the kernel's rules alone until other nodes have sent their current service lists. The
    // lists that we cached on disk may be older than the rules, so rebuilding the rules now could undo recent changes.
    if (!inputs || (!isInSync && !this.#base.kernel.isPurged)) return 'undecided'
    if (!this.#isWanted) return undefined
    const removalCount = this.#backends.removalCount + this.#localRevision
    if (
      !this.#needsRebuild &&
      this.#cachedTable &&
      this.#summaryByTable.get(this.#cachedTable)?.removalCount === removalCount
    )
      return this.#cachedTable
    const contents = buildServiceRules({
      ...inputs,
      families: config.pools.map(({ prefix }) => prefix.family),
      bridge: config.bridge,
      backendSets: this.#backends.backendSets.filter(({ address }) =>
        isInRanges(inputs.ranges, address),
      ),
    })
    this.#revision += 1
    this.#needsRebuild = false
    this.#cachedTable = { revision: this.#revision, contents }
    this.#summaryByTable.set(this.#cachedTable, {
      ownRevision: this.#localRevision,
      removalCount,
      coverageRevision: this.#coverageRevision,
      lan: inputs.lan.flatMap(({ address, forwards }) => (forwards.length > 0 ? address : [])),
    })
    return this.#cachedTable
  }
}

const addressesCoveredByNat = ({ ranges, lan }: StaleFlowDetectionInputs): unknown[] => [
  ranges,
  lan.filter(({ isHeld }) => isHeld),
]
