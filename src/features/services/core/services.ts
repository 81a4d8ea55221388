/**
 * Coordinates service addresses. Every change schedules a *review*, which recomputes the backends of the affected
 * services, publishes this node's list, updates the nftables rules, and requests I/O from the feature's adapter.
 */

import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type {
  Base,
  FeatureStateMachine,
  FeatureStateMachineFactory,
} from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { ContainerListChange } from '../../../core/lists/container-list-replicator.ts'
import { allLinesOfList, diffPagedLists } from '../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../core/lists/published-container-list.ts'
import { isAgentOrHostDown } from '../../../core/liveness/failure-report-store.ts'
import type { NodeId } from '../../../core/records/record.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import { ServiceBackends } from './backends.ts'
import { ContainerObservations, type ObservedBridgeState } from './container-observations.ts'
import { ServiceDirectory } from './directory.ts'
import { serviceDisplayName } from './labels.ts'
import { LanAddressPlanner, type LanEvent } from './lan/lan-address-planner.ts'
import { servicesListName } from './list.ts'
import type { ServiceListing } from './listing.ts'
import { LocalLoadBalancingRules } from './local-load-balancing-rules.ts'
import {
  backendAddressesOf,
  type LocalServiceContainer,
  LocalServiceContainers,
  type SecondaryAndPrimaryAddress,
} from './local-service-containers.ts'
import { LocalServicePublisher } from './local-service-publisher.ts'
import { ServiceLookup } from './lookup.ts'
import { ServiceRuleset } from './ruleset.ts'
import { isInRanges, ServiceAddressRanges } from './service-address-ranges.ts'
import { ServiceEffectEmitter } from './service-effect-emitter.ts'
import { ServiceNameResolver } from './service-name-resolver.ts'
import { ServiceViewBuilder } from './service-view-builder.ts'

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    services:
      | ({ readonly type: 'bridge-read' } & ObservedBridgeState)
      /** `open` holds the result of each completed port check, indexed by the check's key. */
      | { readonly type: 'ports-checked'; readonly open: ReadonlyMap<string, boolean> }
      | LanEvent
      | { readonly type: 'service-forgotten'; readonly name: string }
  }
}

declare module '../../../core/vocabulary/view.ts' {
  interface AgentView {
    readonly localServices?: () => LocalServices | undefined
  }
}

interface LocalServices {
  /** The display names of the services that have containers on this host. */
  readonly displayNames: ReadonlySet<string>
  /** The LAN addresses that this host holds for services. */
  readonly lanAddresses: readonly Address[]
}

export const servicesFeatureFactory =
  (
    facts: ObservedBridgeState & { readonly isolate?: string | undefined },
  ): FeatureStateMachineFactory =>
  (context, base) =>
    new Services(context, base, facts)

/**
 * The minimum interval between reviews (recomputations of the service state), so that changes are handled in batches.
 */
const minReviewIntervalMs = 10
/**
 * How often to recompute the service state. Polling catches the changes that raise no event, such as an expired
 * service or a route that another program added.
 */
const periodicReviewMs = 30_000

class Services implements FeatureStateMachine {
  readonly view: FeatureStateMachine['view']
  readonly #context: AgentContext
  readonly #base: Base
  readonly #ownContainers: LocalServiceContainers
  readonly #ranges: ServiceAddressRanges
  readonly #directory: ServiceDirectory
  readonly #backends: ServiceBackends
  readonly #publisher: LocalServicePublisher
  readonly #localBalancing: LocalLoadBalancingRules
  readonly #lan: LanAddressPlanner
  readonly #ruleset: ServiceRuleset
  readonly #views: ServiceViewBuilder
  readonly #names: ServiceNameResolver
  readonly #list: PublishedContainerList
  readonly #timer: Timer
  readonly #lookup: ServiceLookup
  readonly #effects: ServiceEffectEmitter
  readonly #observations: ContainerObservations
  #containers: readonly LocalServiceContainer[] = []
  #otherAddresses: readonly SecondaryAndPrimaryAddress[] = []
  #lastReview = {
    at: Number.NEGATIVE_INFINITY,
    leases: [] as readonly ContainerLeases[],
    isKernelKnown: false,
  }
  #isStale = { own: true, nodes: true }
  #nextNodeCheckAt: Millis = Number.POSITIVE_INFINITY
  #nextPeriodicReviewAt: Millis = 0
  #nextLanExpiryAt: Millis = Number.POSITIVE_INFINITY

  constructor(
    context: AgentContext,
    base: Base,
    facts: Parameters<typeof servicesFeatureFactory>[0],
  ) {
    const { self } = context.config
    this.#context = context
    this.#base = base
    const pools = context.config.pools.map(({ prefix }) => prefix)
    this.#ownContainers = new LocalServiceContainers({
      pools,
      isPolicyEnabled: facts.isolate !== undefined,
      awaitsPorts: (facts.isolate ?? 'declared') !== 'declared',
    })
    const ranges = new ServiceAddressRanges(context, base)
    const directory = new ServiceDirectory(ranges.isUsable)
    const list = base.lists.openOwnList(servicesListName)
    directory.update(self, { added: allLinesOfList(list.current), removed: [] })
    this.#observations = new ContainerObservations(context, facts, directory.listingsOf(self))
    this.#list = list
    this.#ranges = ranges
    this.#directory = directory
    this.#backends = new ServiceBackends(context, base, directory)
    this.#localBalancing = new LocalLoadBalancingRules(base, directory)
    this.#lan = new LanAddressPlanner(context, base, directory)
    this.#views = new ServiceViewBuilder({
      base,
      directory,
      backends: this.#backends,
      requests: this.#lan.requests,
    })
    this.#names = new ServiceNameResolver(base, this.#backends)
    this.#publisher = new LocalServicePublisher(context, {
      base,
      directory,
      list,
      ranges,
      refreshDirectory: () => this.#reevaluateStaleServices(),
      subnetsInUse: () => this.#backends.subnets,
    })
    this.#ruleset = new ServiceRuleset(context, base, this.#backends, () =>
      this.#handleRulesApplied(),
    )
    this.#effects = new ServiceEffectEmitter(context, base.kernel, this.#ruleset, this.#lan)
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
        displayNames: new Set(this.#containers.map(({ service }) => serviceDisplayName(service))),
        lanAddresses: this.#lan.heldAddresses.map(({ address }) => address),
      }),
    }
    this.#timer = context.createTimer('services', () => this.#review())
    base.lists.subscribe(servicesListName, (change) => this.#handleListChange(change))
    this.#review()
    context.wake('record')
  }

  get isPending(): boolean {
    return this.#ruleset.isPending
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'bridge-read') this.#observations.handleBridgeRead(event)
    else if (event.type === 'ports-checked') this.#observations.handlePortsChecked(event.open)
    else if (
      event.type === 'lan-elected' ||
      event.type === 'lan-read' ||
      event.type === 'lan-answers-checked'
    )
      this.#lan.handle(event)
    else if (event.type === 'service-forgotten') {
      for (const { name } of this.#directory.all())
        if (serviceDisplayName(name) === event.name) this.#publisher.forget(name)
    } else return
    if (event.type === 'ports-checked') this.#scheduleReviewOfContainers('own')
    else this.#scheduleReview('own')
  }

  handleRecordChange(): void {
    this.#scheduleReview()
  }

  handleTopologyChange(): void {
    this.#scheduleReview('nodes')
  }

  handlePathChange(): void {
    this.#scheduleReview('nodes')
  }

  handleConditionsChange(): void {
    this.#nextPeriodicReviewAt = 0
    this.#scheduleReview('own')
    // If this node has left the cluster, run the elections now so that it releases its floating LAN addresses. This
    // cannot wait for `#scheduleReview`, because the agent may exit first.
    if (this.#base.kernel.isPurged) this.#runElections()
  }

  flush(): void {
    const { ipam, featureViews } = this.#base
    const hasOtherCopies = this.#observations.updateCopies(featureViews.declaredNetworks)
    if (hasOtherCopies || ipam.containers !== this.#lastReview.leases)
      this.#scheduleReviewOfContainers('own')
    if (this.#context.isKernelAwaited && this.#isStale.nodes) this.#review()
  }

  #handleListChange({ node, before, after }: ContainerListChange): void {
    const hasNodeLeft = !this.#base.cluster.records.record(node)
    const orphans = hasNodeLeft ? this.#directory.listingsOf(node) : []
    this.#directory.update(node, diffPagedLists(before, after))
    if (orphans.length > 0) this.#inherit(orphans)
    this.#scheduleReviewOfContainers()
  }

  /**
   * Takes over publishing a departed node's services, so that the services keep their addresses. Runs only on the live
   * node with the lowest id, and skips services that another node still publishes.
   */
  #inherit(listings: readonly ServiceListing[]): void {
    const { cluster, liveness } = this.#base
    const isLowerAndLive = (node: NodeId) =>
      node < this.#context.config.self && !isAgentOrHostDown(liveness.stateOf(node))
    if (cluster.records.members.some(isLowerAndLive)) return
    this.#reevaluateStaleServices()
    for (const listing of listings)
      if (!this.#directory.get(listing.service)) this.#publisher.inherit(listing)
    this.#isStale.own = true
  }

  /** A container that stops must not get new connections for longer than necessary. */
  #scheduleReviewOfContainers(stale?: 'own'): void {
    this.#scheduleReview(stale, 0)
  }

  #scheduleReview(stale?: 'own' | 'nodes', delayMs = this.#lan.reviewDelayMs): void {
    if (stale) this.#isStale[stale] = true
    const soonest = this.#context.now + delayMs
    this.#timer.dueBy(Math.max(soonest, this.#lastReview.at + minReviewIntervalMs))
  }

  #handleRulesApplied(): void {
    this.#effects.removeStaleFlows()
    this.#effects.emitContainerEffects(this.#containers)
    this.#runElections()
  }

  /**
   * Runs the elections for LAN addresses, but only once the kernel's network state has been read. Before that, an
   * election would release the addresses that the host kept across the agent's restart.
   */
  #runElections(): void {
    if (this.#lastReview.isKernelKnown) this.#effects.runElections()
  }

  #review(): void {
    const { now } = this.#context
    const { ipam, kernel, lists } = this.#base
    if (this.#isStale.nodes || now >= this.#nextNodeCheckAt) {
      this.#nextNodeCheckAt = this.#backends.checkNodes()
      if (this.#ranges.haveChanged()) this.#directory.markStale()
    }
    this.#reevaluateStaleServices()
    if (now >= this.#nextPeriodicReviewAt) {
      this.#publisher.markAllStale()
      this.#isStale.own = true
      this.#nextPeriodicReviewAt = now + periodicReviewMs
    }
    if (this.#isStale.own || (this.#lan.hasLocalRequests && this.#lan.updatePlans()))
      this.#reviewLocalServices()
    if (now >= this.#nextLanExpiryAt) this.#lookup.invalidate()
    this.#nextLanExpiryAt = this.#lan.requests.nextExpiryAt
    this.#isStale = { own: false, nodes: false }
    this.#lastReview = {
      at: now,
      leases: ipam.containers,
      isKernelKnown: this.#context.isMet('kernel'),
    }
    const { subnets } = this.#backends
    const ranges = this.#ranges.rangesCovering(subnets)
    const uncovered = subnets.filter(
      ({ family, first }) => !isInRanges(ranges, { family, value: first }),
    )
    const backends = backendAddressesOf(this.#containers)
    // Reserve an empty `ranges` only once we have the other nodes' service lists. Right after a restart, `ranges` may
    // be empty for lack of data, and reserving it would remove the existing routes.
    if (lists.isInSync || ranges.length > 0) kernel.reserve(ranges)
    if (backends.length > 0) kernel.surveyBridgeTraffic()
    this.#ruleset.update({
      ranges,
      backends,
      lan: this.#lan.ruleInputs,
      formerlyHeld: this.#lan.formerlyHeld,
      localBalancingRules: this.#localBalancing.all,
      otherAddresses: this.#otherAddresses,
      subnets: kernel.subnets,
      mac: this.#observations.bridge.mac,
    })
    if (!this.#ruleset.isLocalChangePending) this.#effects.emitContainerEffects(this.#containers)
    this.#runElections()
    this.#timer.dueAt(
      Math.min(this.#nextPeriodicReviewAt, this.#nextNodeCheckAt, this.#nextLanExpiryAt),
    )
    if (lists.isInSync) this.#reportProblems(uncovered)
  }

  #reevaluateStaleServices(): void {
    const names = this.#directory.reevaluateStale()
    if (names.length === 0) return
    this.#lookup.invalidate()
    this.#context.emitToFeatures({ type: 'names-changed', node: this.#context.config.self })
    if (this.#backends.update(names)) this.#ruleset.handleBackendsChanged()
    for (const name of names) this.#lan.requests.reindexService(name)
    if (this.#publisher.markStale(names)) this.#isStale.own = true
  }

  #reviewLocalServices(): void {
    const { containers, problems, otherAddresses } = this.#ownContainers.evaluate(
      this.#base.ipam.containers,
      this.#observations.checkResults,
    )
    const { removalCount } = this.#backends
    this.#containers = containers
    this.#otherAddresses = otherAddresses
    // Stop here until both the stored leases and the kernel's network state have been read. After a restart, this
    // node's published list of services stays unchanged in the meantime.
    if (this.#base.ipam.isUnreadable || !this.#context.isMet('kernel')) return
    this.#lan.updatePlans(containers)
    const { reviewed, refusals } = this.#publisher.update(containers, this.#lan.listingFieldsOf)
    this.#localBalancing.update(this.#publisher.containersByService, reviewed)
    this.#context.reportProblems('services/containers', ...problems, ...refusals)
    // Publish urgently if a backend has been removed, so that the removal does not wait behind rate-limited updates
    // about new backends.
    const isUrgent = this.#backends.removalCount > removalCount || this.#lan.hasLocalRequests
    this.#list.publish(isUrgent ? 'urgent' : 'normal')
  }

  #reportProblems(uncovered: readonly Prefix[]): void {
    const { omittedCount } = this.#list
    this.#context.reportProblems(
      'services',
      ...this.#views.unreadyProblems(),
      ...this.#lan.problems,
      ...this.#names.problems(this.#containers),
      uncovered.length > 0 && {
        code: 'services-shadowed',
        subnets: uncovered.map(({ text }) => text).sort(),
      },
      omittedCount > 0 && { code: 'services-left-out', services: omittedCount },
    )
  }
}
