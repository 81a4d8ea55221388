/**
 * Coordinates service addresses. Every change schedules a *review*, which recomputes the backends of the affected
 * services, publishes this node's list, updates the nftables rules, and requests I/O from the feature's adapter.
 */

import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { FeatureEvent } from '../../../core/event.ts'
import type { Base, FeaturePart, FeaturePartFactory } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { ReplicatedListChange } from '../../../core/lists/lists.ts'
import type { PublishedContainerList } from '../../../core/lists/own-list.ts'
import { allLinesOfList, diffListLines } from '../../../core/lists/pages.ts'
import { recordUnlessTombstone } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { AgentContext } from '../../../core/step/context.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Timer } from '../../../core/step/timer.ts'
import { ServiceBackends } from './backends.ts'
import { ContainerObservations, type ObservedBridgeState } from './container-observations.ts'
import { ServiceDirectory } from './directory.ts'
import { ServiceEffectEmitter } from './effects.ts'
import { serviceDisplayName } from './labels.ts'
import { LanAddressPlanner, type LanEvent } from './lan/lan.ts'
import { servicesListDefinition } from './list.ts'
import type { ServiceListing } from './listing.ts'
import { LocalLoadBalancingRules } from './local-calls.ts'
import { ServiceLookup } from './lookup.ts'
import { ServiceNameResolver } from './names.ts'
import { NodesThatSupportServices } from './node-support.ts'
import {
  backendAddressesOf,
  type LocalServiceContainer,
  LocalServiceContainers,
  type SecondaryAndPrimaryAddress,
} from './own-containers.ts'
import { LocalServicePublisher } from './own-listings.ts'
import { isInRanges, ServiceAddressRanges } from './ranges.ts'
import { ServiceRuleset } from './ruleset.ts'
import { ServiceViewBuilder } from './views.ts'

declare module '../../../core/event.ts' {
  interface FeatureEvents {
    services:
      | ({ readonly type: 'bridge-read' } & ObservedBridgeState)
      /** `open` holds the result of each completed port check, indexed by the check's key. */
      | { readonly type: 'ports-checked'; readonly open: ReadonlyMap<string, boolean> }
      | LanEvent
      | { readonly type: 'service-forgotten'; readonly name: string }
  }
}

declare module '../../../core/view.ts' {
  interface AgentView {
    readonly localServices?: () => LocalServices | undefined
  }
}

interface LocalServices {
  /** The display names of the services that have containers on this host. */
  readonly titles: ReadonlySet<string>
  /** The LAN addresses that this host holds for services. */
  readonly lanAddresses: readonly Address[]
}

export const servicesFeatureFactory =
  (facts: ObservedBridgeState & { readonly isolates: boolean }): FeaturePartFactory =>
  (context, base) =>
    new Services(context, base, facts)

/**
 * The minimum interval between reviews (recomputations of the service state), so that changes are handled in batches.
 */
const spacingMs = 10
/**
 * How often the service state is recomputed even without an event. No event signals a change to the host's other
 * routes, or the expiry of a service that has no containers.
 */
const reviewMs = 30_000

class Services implements FeaturePart {
  readonly view: FeaturePart['view']
  readonly #context: AgentContext
  readonly #base: Base
  readonly #ownContainers: LocalServiceContainers
  readonly #ranges: ServiceAddressRanges
  readonly #directory: ServiceDirectory
  readonly #backends: ServiceBackends
  readonly #own: LocalServicePublisher
  readonly #calls: LocalLoadBalancingRules
  readonly #lan: LanAddressPlanner
  readonly #ruleset: ServiceRuleset
  readonly #views: ServiceViewBuilder
  readonly #names: ServiceNameResolver
  readonly #list: PublishedContainerList
  readonly #timer: Timer
  readonly #lookup: ServiceLookup
  readonly #effects: ServiceEffectEmitter
  readonly #support: NodesThatSupportServices
  readonly #observations: ContainerObservations
  #containers: readonly LocalServiceContainer[] = []
  #otherAddresses: readonly SecondaryAndPrimaryAddress[] = []
  #reviewed = {
    at: Number.NEGATIVE_INFINITY,
    leases: [] as readonly ContainerLeases[],
    isKernelKnown: false,
  }
  #isStale = { own: true, nodes: true }
  #nodesDueAt: Millis = Number.POSITIVE_INFINITY
  #ownDueAt: Millis = 0
  #expiryAt: Millis = Number.POSITIVE_INFINITY

  constructor(
    context: AgentContext,
    base: Base,
    facts: Parameters<typeof servicesFeatureFactory>[0],
  ) {
    const { self } = context.config
    this.#context = context
    this.#base = base
    const pools = context.config.pools.map(({ prefix }) => prefix)
    this.#ownContainers = new LocalServiceContainers({ pools, isolates: facts.isolates })
    const ranges = new ServiceAddressRanges(context, base)
    const directory = new ServiceDirectory(ranges.isUsable)
    const list = base.lists.own(servicesListDefinition)
    // Publish this node's list of services even when it is empty. The list's presence tells other nodes that this node
    // supports services.
    list.isShownEmpty = true
    directory.update(self, { added: allLinesOfList(list.current), removed: [] })
    this.#observations = new ContainerObservations(context, facts, directory.listingsOf(self))
    this.#support = new NodesThatSupportServices(context, base)
    this.#list = list
    this.#ranges = ranges
    this.#directory = directory
    this.#backends = new ServiceBackends(context, base, directory)
    this.#calls = new LocalLoadBalancingRules(base, directory)
    this.#lan = new LanAddressPlanner(context, base, directory)
    this.#views = new ServiceViewBuilder({
      base,
      directory,
      backends: this.#backends,
      requests: this.#lan.requests,
    })
    this.#names = new ServiceNameResolver(base, this.#backends)
    this.#own = new LocalServicePublisher(context, {
      base,
      directory,
      list,
      ranges,
      settle: () => this.#settle(),
      inUse: () => this.#backends.subnets,
    })
    this.#ruleset = new ServiceRuleset(context, base, this.#backends, () => this.#rulesApplied())
    this.#effects = new ServiceEffectEmitter(context, this.#ruleset, this.#lan)
    this.#lookup = new ServiceLookup({
      directory,
      backends: this.#backends,
      names: this.#names,
      views: this.#views,
    })
    this.view = {
      services: this.#lookup,
      translationOf: (address) => this.#views.translationOf(address),
      localServices: () => ({
        titles: new Set(this.#containers.map(({ service }) => serviceDisplayName(service))),
        lanAddresses: this.#lan.held.map(({ address }) => address),
      }),
    }
    this.#timer = context.timer('services', () => this.#review())
    base.lists.follow(servicesListDefinition, (change) => this.#listChanged(change))
    this.#review()
    context.wake('record')
  }

  get isPending(): boolean {
    return this.#ruleset.isPending
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'bridge-read') this.#observations.bridgeRead(event)
    else if (event.type === 'ports-checked') this.#observations.portsChecked(event.open)
    else if (
      event.type === 'lan-elected' ||
      event.type === 'lan-read' ||
      event.type === 'lan-answers-checked'
    )
      this.#lan.handle(event)
    else if (event.type === 'service-forgotten') {
      for (const { name } of this.#directory.all())
        if (serviceDisplayName(name) === event.name) this.#own.forget(name)
    } else return
    this.#reviewSoon('own')
  }

  changed({ node, after }: RecordChange): void {
    this.#support.update(node, recordUnlessTombstone(after))
    this.#reviewSoon()
  }

  touched(): void {
    this.#reviewSoon('nodes')
  }

  pathsChanged(): void {
    this.#reviewSoon('nodes')
  }

  conditionsChanged(): void {
    this.#ownDueAt = 0
    this.#reviewSoon('own')
    // If this node has left the cluster, run the elections now so that it releases its floating LAN addresses. This
    // cannot wait for `#reviewSoon`, because the agent may exit first.
    if (this.#base.kernel.isPurged) this.#runElections()
  }

  flush(): void {
    if (this.#base.ipam.containers !== this.#reviewed.leases) this.#reviewSoon('own')
    if (this.#context.isKernelAwaited && this.#isStale.nodes) this.#review()
  }

  #listChanged({ node, before, after }: ReplicatedListChange): void {
    const hasEnded = !this.#base.cluster.records.record(node)
    const orphans = hasEnded ? this.#directory.listingsOf(node) : []
    this.#directory.update(node, diffListLines(before, after))
    if (orphans.length > 0) this.#inherit(orphans)
    this.#reviewSoon()
  }

  /**
   * Takes over publishing a departed node's services, unless another node already publishes them. Only the live node
   * with the lowest id does this.
   */
  #inherit(listings: readonly ServiceListing[]): void {
    if (!this.#support.hasLowestId) return
    this.#settle()
    for (const listing of listings)
      if (!this.#directory.get(listing.service)) this.#own.inherit(listing)
    this.#isStale.own = true
  }

  #reviewSoon(stale?: 'own' | 'nodes'): void {
    if (stale) this.#isStale[stale] = true
    this.#timer.dueBy(Math.max(this.#context.now, this.#reviewed.at + spacingMs))
  }

  #rulesApplied(): void {
    this.#effects.removeStaleFlows()
    this.#effects.followContainers(this.#containers)
    this.#runElections()
  }

  /**
   * Runs the elections for LAN addresses, but only once the kernel's network state has been read. Before that, an
   * election would release the addresses that the host kept across the agent's restart.
   */
  #runElections(): void {
    if (this.#reviewed.isKernelKnown) this.#effects.runElections()
  }

  #review(): void {
    const { now } = this.#context
    const { ipam, kernel, lists } = this.#base
    if (this.#isStale.nodes || now >= this.#nodesDueAt) {
      this.#nodesDueAt = this.#backends.checkNodes()
      if (this.#ranges.haveChanged()) this.#directory.touch()
    }
    this.#settle()
    if (now >= this.#ownDueAt) {
      this.#own.touchAll()
      this.#isStale.own = true
      this.#ownDueAt = now + reviewMs
    }
    if (this.#isStale.own || (this.#lan.isRequested && this.#lan.review())) this.#reviewOwn()
    if (now >= this.#expiryAt) this.#lookup.invalidate()
    this.#expiryAt = this.#lan.requests.expiryAt
    this.#isStale = { own: false, nodes: false }
    this.#reviewed = {
      at: now,
      leases: ipam.containers,
      isKernelKnown: this.#context.isMet('kernel'),
    }
    const { subnets } = this.#backends
    const ranges = this.#ranges.covering(subnets)
    const uncovered = subnets.filter(
      ({ family, first }) => !isInRanges(ranges, { family, value: first }),
    )
    const backends = backendAddressesOf(this.#containers)
    // `reserve([])` removes the routes to the service address ranges, so pass an empty list only once all nodes'
    // service lists have arrived. After a restart, a service that we have not heard of yet may still need those
    // routes.
    if (lists.isInSync || ranges.length > 0) kernel.reserve(ranges)
    if (backends.length > 0) kernel.surveyBridgeTraffic()
    this.#ruleset.update({
      ranges,
      backends,
      lan: this.#lan.layout,
      formerlyHeld: this.#lan.formerlyHeld,
      localCalls: this.#calls.all,
      otherAddresses: this.#otherAddresses,
      subnets: kernel.subnets,
      mac: this.#observations.bridge.mac,
    })
    if (!this.#ruleset.isLayoutPending) this.#effects.followContainers(this.#containers)
    this.#runElections()
    this.#timer.dueAt(Math.min(this.#ownDueAt, this.#nodesDueAt, this.#expiryAt))
    if (lists.isInSync) this.#report(uncovered)
  }

  #settle(): void {
    const names = this.#directory.settle()
    if (names.length === 0) return
    this.#lookup.invalidate()
    if (this.#backends.update(names)) this.#ruleset.backendSetsChanged()
    for (const name of names) this.#lan.requests.indexed(name)
    if (this.#own.touch(names)) this.#isStale.own = true
  }

  #reviewOwn(): void {
    const { containers, problems, otherAddresses } = this.#ownContainers.evaluate(
      this.#base.ipam.containers,
      this.#observations.findings,
    )
    const { removals } = this.#backends
    this.#containers = containers
    this.#otherAddresses = otherAddresses
    // Stop here until both the stored leases and the kernel's network state have been read. After a restart, this
    // node's published list of services stays unchanged in the meantime.
    if (this.#base.ipam.isUnreadable || !this.#context.isMet('kernel')) return
    this.#lan.review(containers)
    const { reviewed, refusals } = this.#own.update(containers, this.#lan.listingFieldsOf)
    this.#calls.update(this.#own.byService, reviewed)
    this.#context.report('services/containers', ...problems, ...refusals)
    // If a backend was removed, publish this node's service list at the highest priority (`stop`). Otherwise the
    // removal would wait behind rate-limited updates about new containers.
    const isUrgent = this.#backends.removals > removals || this.#lan.isRequested
    this.#list.publish(isUrgent ? 'stop' : 'start')
  }

  #report(uncovered: readonly Prefix[]): void {
    const { leftOut } = this.#list
    this.#context.report(
      'services',
      ...this.#views.unready(),
      ...this.#lan.problems,
      ...this.#names.problems(this.#containers),
      uncovered.length > 0 && {
        code: 'services-shadowed',
        subnets: uncovered.map(({ text }) => text).sort(),
      },
      this.#directory.size > 0 && this.#support.problem(this.#timer),
      leftOut > 0 && { code: 'services-left-out', services: leftOut },
    )
  }
}
