/** Gives optional features, such as DNS and network policy, read access to kernel state and a few ways to change it. */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Dataplane } from './dataplane.ts'
import type { InboundFirewallCheck } from './firewall-survey.ts'
import type { KernelResource } from './reconciler.ts'

/** Read-only access to the host's network interfaces and their addresses. */
export type InterfacesView = Readonly<
  Pick<
    HostInterfaces,
    'link' | 'linkNamed' | 'nameOf' | 'hasAddress' | 'addresses' | 'routableAddresses'
  >
>

export class KernelAccessForFeatures {
  readonly interfaces: InterfacesView
  readonly #context: AgentContext
  readonly #dataplane: Dataplane

  constructor(context: AgentContext, dataplane: Dataplane) {
    this.interfaces = dataplane.router.host
    this.#context = context
    this.#dataplane = dataplane
  }

  /** True after `starling purge` or `starling leave`. Features must then remove their nftables tables. */
  get isPurged(): boolean {
    return this.#dataplane.router.mode === 'purged'
  }

  /** The subnets in which this host's containers have addresses. */
  get subnets(): readonly Prefix[] {
    return this.#dataplane.resources.subnets
  }

  /** The prefixes of other nodes to which this host may route. */
  get reachablePrefixes(): readonly Prefix[] {
    return this.#dataplane.router.reachablePrefixes
  }

  /** Increases whenever `reachablePrefixes` changes. */
  get reachableRevision(): number {
    return this.#dataplane.router.reachableRevision
  }

  /** The parts of the address pools that are set aside for service addresses, as last passed to `reserve`. */
  get reservedPrefixes(): readonly Prefix[] {
    return this.#dataplane.router.wanted.reservedPrefixes
  }

  /** The prefixes that nodes announce in addition to their claimed subnets. */
  get additionalRoutes(): readonly Prefix[] {
    return this.#dataplane.router.announced
      .all()
      .flatMap(({ kind, prefix }) => (kind === 'claim' ? [] : prefix))
  }

  /** The names of the interfaces that routed traffic passes through, including the container bridge. */
  get forwardingInterfaces(): readonly string[] {
    return this.#dataplane.router.forwardingInterfaces
  }

  /** Returns this host's own addresses, and the routes of other programs that overlap the pool. */
  localNetworks(pool: Prefix): readonly Prefix[] {
    return this.#dataplane.router.locals.prefixesUsedByHost(pool)
  }

  /** Keeps an nftables table in the state that `resource` describes. The feature must have declared the table. */
  maintainTable(resource: KernelResource & { readonly table: NftTableDefinition }): void {
    this.#dataplane.resources.reconciler.replace(resource.table.name, resource)
  }

  /**
   * Makes packets between the bridge's ports traverse the firewall. The setting is reverted when the feature's nftables
   * table is removed.
   */
  enableBridgeFiltering(): void {
    this.#dataplane.resources.bridge.setFirewallFiltering('on')
    this.surveyBridgeTraffic()
    this.#dataplane.wake()
  }

  /** Starts checking whether the host's firewall drops packets between this host's own containers. */
  surveyBridgeTraffic(): void {
    this.#dataplane.resources.survey.isBridgeFiltered = true
  }

  /** Starts checking whether the host's firewall lets containers reach a server that the feature runs on this host. */
  surveyInboundTraffic(survey: InboundFirewallCheck): void {
    this.#dataplane.resources.survey.inboundCheck = survey
  }

  /** Checks whether the host's firewall lets the agent connect to these ports of its containers. */
  surveyCheckedPorts(ports: readonly number[]): void {
    const { survey } = this.#dataplane.resources
    const sorted = [...new Set(ports)].sort((a, b) => a - b)
    if (sorted.join() === survey.checkedPorts.join()) return
    survey.checkedPorts = sorted
    this.#dataplane.wake()
  }

  /**
   * Reports traffic to these addresses that bypasses the host's chains. Replies cannot be seen, so the paths are checked
   * as often as paths with one-way traffic.
   */
  reportUnseenTraffic(addresses: readonly Address[]): void {
    this.#dataplane.resources.activity.handleTraffic({ sent: addresses, heard: [] })
  }

  /**
   * After a restart, keeps the routes that an earlier run of the agent installed for this feature's reserved address
   * ranges. The routes stay until the feature supplies its current ranges by calling `reserve`.
   */
  retainReservedRoutes(): void {
    this.#dataplane.router.wanted.isAwaitingReserved = true
  }

  /**
   * Reserves parts of the address pools for the calling feature. This host routes `prefixes` to its container bridge,
   * and other nodes avoid claiming subnets in them.
   */
  reserve(prefixes: readonly Prefix[]): void {
    const { router, exclusions } = this.#dataplane
    const { wanted } = router
    if (!wanted.isAwaitingReserved && isDeepEqual(prefixes, wanted.reservedPrefixes)) return
    wanted.isAwaitingReserved = false
    wanted.reservedPrefixes = prefixes
    router.writer.markOwnedDirty()
    router.markUnannouncedDirty()
    if (this.#context.isMet('kernel')) exclusions.update()
    this.#dataplane.wake()
  }

  /**
   * Schedules a reconciliation of kernel state once the current event has been handled. Call it when the feature's
   * desired state may have changed.
   */
  wake(): void {
    this.#dataplane.wake()
  }
}
