/** Keeps this node's record and this host's rules equal to what the cluster's services need. */

import type { ContainerLeases, Lease } from '../../../core/addresses/lease.ts'
import type { FeatureEvent } from '../../../core/event.ts'
import type { Base, CreatePart, FeaturePart } from '../../../core/feature-part.ts'
import { type Address, type Family, isAmong } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import { hasList } from '../../../core/lists/list-kind.ts'
import type { ListChange } from '../../../core/lists/lists.ts'
import type { OwnList } from '../../../core/lists/own-list.ts'
import { allLines, changedLines } from '../../../core/lists/pages.ts'
import { isDown } from '../../../core/liveness/observations.ts'
import { type NodeId, type NodeRecord, recordIn } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { Context } from '../../../core/step/context.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { ServiceAnswer, ServicesView, ServiceView } from '../../offers.ts'
import { Backends } from './backends.ts'
import { Directory } from './directory.ts'
import { dnsNameOf, titleOf } from './labels.ts'
import { type AnswerCheck, type Contest, Lan, type LanEvent } from './lan/lan.ts'
import { servicesKind } from './list.ts'
import type { Listing } from './listing.ts'
import { LocalCalls } from './local-calls.ts'
import { ServiceNames } from './names.ts'
import {
  backendsOf,
  type Check,
  checkOf,
  type Findings,
  type OwnContainer,
  OwnContainers,
  type Side,
} from './own-containers.ts'
import { OwnListings } from './own-listings.ts'
import { isIn, Ranges } from './ranges.ts'
import { Ruleset } from './ruleset.ts'
import type { Flow } from './stale-flows.ts'
import { Views } from './views.ts'

declare module '../../../core/event.ts' {
  interface FeatureEvents {
    services:
      | ({ readonly type: 'bridge-read' } & BridgeFacts)
      /** By the key of each check that has a result. */
      | { readonly type: 'ports-checked'; readonly open: ReadonlyMap<string, boolean> }
      | LanEvent
      | { readonly type: 'service-forgotten'; readonly name: string }
  }
}

declare module '../../../core/view.ts' {
  interface AgentView {
    readonly servicesWork?: () => Work | undefined
  }
}

export interface BridgeFacts {
  readonly mac: string
  /** The hardware addresses of leases that are older than this run, and whose containers are not on the bridge. */
  readonly absent: readonly string[]
}

/** The input and output that the part needs from the agent. */
export interface Work extends Pick<Ruleset, 'written'> {
  readonly checks: readonly Check[]
  /** The hardware addresses of this host's containers that belong to services. */
  readonly macs: readonly string[]
  /** Undefined until the kernel has been read. */
  readonly contests: readonly Contest[] | undefined
  readonly answerChecks: readonly AnswerCheck[]
  /** The LAN addresses that this host has. */
  readonly held: readonly Address[]
  /** The titles of services that have containers on this host. */
  readonly own: ReadonlySet<string>
  isStale(family: Family, flow: Flow): boolean
}

export const partWith =
  (facts: BridgeFacts & { readonly isolates: boolean }): CreatePart =>
  (context, base) =>
    new Services(context, base, facts)

/** The changes that come meanwhile are reviewed together. */
const spacingMs = 10
/** Nothing reports the host's other routes, or that a remembered service expires. */
const reviewMs = 30_000
/** A node answers the first service by publishing its own list. */
const answerMs = 15_000

class Services implements FeaturePart, ServicesView, Work {
  readonly view: FeaturePart['view']
  revision = 1
  readonly #context: Context
  readonly #base: Base
  readonly #ownContainers: OwnContainers
  readonly #ranges: Ranges
  readonly #directory: Directory
  readonly #backends: Backends
  readonly #own: OwnListings
  readonly #calls: LocalCalls
  readonly #lan: Lan
  readonly #ruleset: Ruleset
  readonly #views: Views
  readonly #names: ServiceNames
  readonly #list: OwnList
  readonly #timer: Timer
  /** The nodes without a list, and since when. */
  readonly #unable = new Map<NodeId, Millis>()
  /** Addresses that were ready in the last run count as ready until their first check. */
  readonly #wereReady: readonly Address[]
  #bridge: BridgeFacts
  #open: ReadonlyMap<string, boolean> = new Map()
  #containers: readonly OwnContainer[] = []
  #sides: readonly Side[] = []
  #findings = this.#newFindings()
  #reviewed = {
    at: Number.NEGATIVE_INFINITY,
    leases: [] as readonly ContainerLeases[],
    inputs: [] as readonly unknown[],
  }
  #isStale = { own: true, nodes: true }
  #nodesDueAt: Millis = Number.POSITIVE_INFINITY
  #ownDueAt: Millis = 0
  #expiryAt: Millis = Number.POSITIVE_INFINITY

  constructor(context: Context, base: Base, facts: Parameters<typeof partWith>[0]) {
    const { self } = context.config
    const { records } = base.cluster
    this.view = {
      services: this,
      servicesWork: () => this,
      translationOf: (address) => this.#views.translationOf(address),
    }
    this.#context = context
    this.#base = base
    const pools = context.config.pools.map(({ prefix }) => prefix)
    this.#ownContainers = new OwnContainers({ pools, isolates: facts.isolates })
    this.#bridge = facts
    const ranges = new Ranges(context, base)
    const directory = new Directory(ranges.isUsable)
    const list = base.lists.own(servicesKind)
    // An empty list shows that this node can call services.
    list.isShownEmpty = true
    directory.update(self, { added: allLines(list.current), removed: [] })
    this.#wereReady = directory
      .listingsOf(self)
      .flatMap(({ containers }) => containers.flatMap(({ backends }) => backends))
      .flatMap(({ address, unready }) => (unready ? [] : address))
    this.#list = list
    this.#ranges = ranges
    this.#directory = directory
    this.#backends = new Backends(context, base, directory)
    this.#calls = new LocalCalls(base, directory)
    this.#lan = new Lan(context, base, directory)
    this.#views = new Views({
      base,
      directory,
      backends: this.#backends,
      requests: this.#lan.requests,
    })
    this.#names = new ServiceNames(base, this.#backends)
    this.#own = new OwnListings(context, {
      base,
      directory,
      list,
      ranges,
      settle: () => this.#settle(),
      inUse: () => this.#backends.subnets,
    })
    this.#ruleset = new Ruleset(context, base, this.#backends, () => this.#checkInputs())
    this.#timer = context.timer('services', () => this.#review())
    for (const record of records.records())
      if (record.origin !== self) this.#receive(record.origin, record)
    base.lists.follow(servicesKind, (change) => this.#listChanged(change))
    this.#review()
    context.wake('record')
  }

  get isPending(): boolean {
    return this.#ruleset.isPending
  }

  get size(): number {
    return this.#directory.size
  }

  get written(): Work['written'] {
    return this.#ruleset.written
  }

  /** Waits for the rule that hides them from the applications, unless the rule cannot be loaded. */
  get checks(): Check[] {
    if (this.isPending) return []
    return this.#containers
      .filter(({ labels }) => labels.check > 0)
      .flatMap(({ leases, labels }) => leases.map((lease) => checkOf(lease, labels.check)))
  }

  get macs(): string[] {
    return this.#containers.map(({ leases }) => leases[0]?.mac ?? '')
  }

  get own(): Set<string> {
    return new Set(this.#containers.map(({ service }) => titleOf(service)))
  }

  get held(): Address[] {
    return this.#lan.held.map(({ address }) => address)
  }

  get contests(): Contest[] | undefined {
    if (!this.#reviewed.inputs[0]) return undefined
    return this.#lan.contests(this.#ruleset.isAway ? undefined : (this.written?.lan ?? []))
  }

  get answerChecks(): AnswerCheck[] {
    return this.written ? this.#lan.answerChecks : []
  }

  isStale(family: Family, flow: Flow): boolean {
    return this.#ruleset.isStale(family, flow)
  }

  addressesOf(name: string): Address[] {
    return this.#backends.named(name).flatMap(({ claims }) => claims.map(({ address }) => address))
  }

  answerFor(name: string, turn: number): ServiceAnswer | undefined {
    return this.#names.answerFor(name, turn)
  }

  nameOf(address: Address): string | undefined {
    const served = this.#backends.at(address)
    return (served && dnsNameOf(served.service)) || undefined
  }

  *all(): Generator<ServiceView> {
    for (const service of this.#directory.all()) yield this.#views.of(service)
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'bridge-read') this.#bridge = event
    else if (event.type === 'ports-checked') this.#open = event.open
    else if (
      event.type === 'lan-elected' ||
      event.type === 'lan-read' ||
      event.type === 'lan-answers-checked'
    )
      this.#lan.handle(event)
    else if (event.type === 'service-forgotten') {
      for (const { name } of this.#directory.all())
        if (titleOf(name) === event.name) this.#own.forget(name)
    } else return
    this.#findings = this.#newFindings()
    this.#reviewSoon('own')
  }

  changed({ node, after }: RecordChange): void {
    if (node !== this.#context.config.self) this.#receive(node, recordIn(after))
    this.#reviewSoon()
  }

  touched(): void {
    this.#reviewSoon('nodes')
  }

  pathsChanged(): void {
    this.#reviewSoon('nodes')
  }

  flush(): void {
    if (this.#base.ipam.containers !== this.#reviewed.leases) this.#reviewSoon('own')
    if (this.#context.isKernelAwaited && this.#isStale.nodes) this.#review()
  }

  #receive(node: NodeId, record: NodeRecord | undefined): void {
    if (!record || hasList(record, servicesKind)) this.#unable.delete(node)
    else if (!this.#unable.has(node)) this.#unable.set(node, this.#context.now)
  }

  #listChanged({ node, before, after }: ListChange): void {
    const hasEnded = !this.#base.cluster.records.record(node)
    const orphans = hasEnded ? this.#directory.listingsOf(node) : []
    this.#directory.update(node, changedLines(before, after))
    if (orphans.length > 0) this.#inherit(orphans)
    this.#reviewSoon()
  }

  /** The living node with the lowest id inherits what only a node that has ended had listed. */
  #inherit(listings: readonly Listing[]): void {
    const { cluster, liveness } = this.#base
    const isBefore = (other: NodeId) =>
      other < this.#context.config.self && !this.#unable.has(other) && !isDown(liveness.of(other))
    if (cluster.records.members.some(isBefore)) return
    this.#settle()
    for (const listing of listings)
      if (!this.#directory.get(listing.service)) this.#own.inherit(listing)
    this.#isStale.own = true
  }

  #reviewSoon(stale?: 'own' | 'nodes'): void {
    if (stale) this.#isStale[stale] = true
    this.#timer.dueBy(Math.max(this.#context.now, this.#reviewed.at + spacingMs))
  }

  /** The base changes these values without notifying its features. */
  get #inputs(): unknown[] {
    const { host } = this.#base.kernel.router
    return [
      this.#context.isMet('kernel'),
      this.#base.lists.isInSync,
      host.routableAddresses(),
      this.#base.liveness.missed.size,
    ]
  }

  get #haveInputsChanged(): boolean {
    return this.#inputs.some((each, at) => each !== this.#reviewed.inputs[at])
  }

  #checkInputs(): void {
    if (this.#haveInputsChanged) this.#reviewSoon('own')
  }

  #review(): void {
    const { now } = this.#context
    const { ipam, kernel, lists } = this.#base
    if (this.#isStale.nodes || now >= this.#nodesDueAt) {
      this.#nodesDueAt = this.#backends.checkNodes()
      if (this.#ranges.haveChanged()) this.#directory.touch()
    }
    this.#settle()
    if (now >= this.#ownDueAt || this.#haveInputsChanged) {
      this.#own.touchAll()
      this.#isStale.own = true
      this.#ownDueAt = now + reviewMs
    }
    if (this.#isStale.own || (this.#lan.isRequested && this.#lan.review())) this.#reviewOwn()
    if (now >= this.#expiryAt) this.revision += 1
    this.#expiryAt = this.#lan.requests.expiryAt
    this.#isStale = { own: false, nodes: false }
    this.#reviewed = { at: now, leases: ipam.containers, inputs: this.#inputs }
    const { subnets } = this.#backends
    const ranges = this.#ranges.covering(subnets)
    const uncovered = subnets.filter(({ family, first }) => !isIn(ranges, { family, value: first }))
    const backends = backendsOf(this.#containers)
    // The route of the last run stays until the lists show that no service needs it.
    if (lists.isInSync || ranges.length > 0) kernel.reserve(ranges)
    kernel.survey.isBridgeFiltered ||= backends.length > 0
    this.#ruleset.update({
      ranges,
      backends,
      lan: this.#lan.layout,
      formerlyHeld: this.#lan.formerlyHeld,
      localCalls: this.#calls.all,
      sides: this.#sides,
      subnets: kernel.subnets,
      mac: this.#bridge.mac,
    })
    this.#timer.dueAt(Math.min(this.#ownDueAt, this.#nodesDueAt, this.#expiryAt))
    if (lists.isInSync) this.#report(uncovered)
  }

  #settle(): void {
    const names = this.#directory.settle()
    if (names.length === 0) return
    this.revision += 1
    if (this.#backends.update(names)) this.#ruleset.spreadsChanged()
    for (const name of names) this.#lan.requests.indexed(name)
    if (this.#own.touch(names)) this.#isStale.own = true
  }

  #newFindings(): Findings {
    const isOld = ({ sinceMs }: Lease) => {
      const { now, wallMs, startedAt } = this.#context
      return sinceMs < wallMs - (now - startedAt)
    }
    return {
      isOpen: (lease, port) =>
        this.#open.get(checkOf(lease, port).key) ??
        (isOld(lease) && isAmong(this.#wereReady, lease.address)),
      isAbandoned: (lease) => isOld(lease) && this.#bridge.absent.includes(lease.mac),
    }
  }

  #reviewOwn(): void {
    const { containers, problems, sides } = this.#ownContainers.evaluate(
      this.#base.ipam.containers,
      this.#findings,
    )
    const { removals } = this.#backends
    this.#containers = containers
    this.#sides = sides
    // Keep the previous run's list until both the leases and the kernel have been read.
    if (this.#base.ipam.isUnreadable || !this.#context.isMet('kernel')) return
    this.#lan.review(containers)
    const { reviewed, refusals } = this.#own.update(containers, this.#lan.wordsOf)
    this.#calls.update(this.#own.byService, reviewed)
    this.#context.report('services/containers', ...problems, ...refusals)
    // A container that stops must not wait for its turn behind those that have started.
    const isUrgent = this.#backends.removals > removals || this.#lan.isRequested
    this.#list.publish(isUrgent ? 'stop' : 'start')
  }

  #report(uncovered: readonly Prefix[]): void {
    const { now } = this.#context
    const { cluster, liveness } = this.#base
    const unable = (this.size > 0 ? [...this.#unable] : []).flatMap(([node, since]) => {
      if (now < since + answerMs) this.#timer.dueBy(since + answerMs)
      return now >= since + answerMs && !isDown(liveness.of(node))
        ? cluster.records.nameOf(node)
        : []
    })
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
      unable.length > 0 && { code: 'services-unsupported', nodes: unable.sort() },
      leftOut > 0 && { code: 'services-left-out', services: leftOut },
    )
  }
}
