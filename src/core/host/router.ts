/** Keeps the kernel's owned routes equal to what the cluster announces, and checks that the kernel uses them. */

import type { Cluster } from '../claims/cluster.ts'
import type { CoreConfig } from '../config.ts'
import type { Address } from '../ip/address.ts'
import { address } from '../ip/address.ts'
import { gatewayOf, isSubnet } from '../ip/pool.ts'
import { contains, hostPrefix, type Prefix } from '../ip/prefix.ts'
import {
  KernelRoutes,
  keyText,
  reconcileKey,
  sameTarget,
  withoutGap,
} from '../kernel/kernel-routes.ts'
import { Host, LocalNetworks } from '../kernel/networks.ts'
import type {
  KernelChange,
  KernelDump,
  KernelRoute,
  Link,
  NextHopAnswer,
  RouteChange,
  RouteKey,
  RouteResult,
  UsageAnswer,
} from '../kernel/route.ts'
import { routeText } from '../kernel/route-text.ts'
import type { LivenessJudge } from '../liveness/liveness.ts'
import { isGone } from '../liveness/observations.ts'
import type { Problem } from '../note.ts'
import type { Candidate, Underlay } from '../paths/candidates.ts'
import { pathView } from '../paths/diagnosis.ts'
import { hopsOf, NextHops } from '../paths/next-hops.ts'
import { type Path, trialAddressOf } from '../paths/path.ts'
import { Paths } from '../paths/paths.ts'
import type { Readiness } from '../paths/probe.ts'
import type { OwnStore } from '../records/own-state.ts'
import type { Peers } from '../records/peers.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import type { RouteView } from '../view.ts'
import { OwnRoutes } from './own-routes.ts'
import { isLetIn, Rib, type RouterMode, WantedFib } from './rib.ts'
import { leftoverView, RouteStates } from './route-states.ts'
import { type Belief, causesOf, concerns, type Doubts, type Situation } from './staleness.ts'
import { isMissing, Usage } from './usage.ts'

export interface RouterWorld {
  readonly cluster: Cluster
  readonly liveness: LivenessJudge
  readonly peers: Peers
  readonly store: OwnStore
}

/** A change of our routes by another program. */
interface Drift {
  readonly prefix: Prefix
  readonly by: 'removed' | 'changed'
}

export class Router {
  readonly host = new Host()
  readonly locals: LocalNetworks
  readonly paths: Paths
  /** Increases whenever a prefix is judged. */
  selections = 0
  readonly #context: Context
  readonly #config: CoreConfig
  readonly #doubts: Doubts
  readonly #rib: Rib
  readonly #kernel = new KernelRoutes()
  readonly #nextHops = new NextHops()
  readonly #wanted: WantedFib
  readonly #usage: Usage
  readonly #ownRoutes: OwnRoutes
  readonly #states: RouteStates
  readonly #situation: Situation = {
    link: (ifindex) => this.host.link(ifindex),
    matters: (link) => this.#matters(link),
    seeksLinks: () => this.#nextHops.anyOffLink(),
    anyObstacle: () => this.#kernel.anyObstacle,
  }
  readonly #dirty = new Map<string, RouteKey>()
  readonly #unreported = new Set<string>()
  /** Undefined until the kernel has said which interface it is. */
  #uplink: number | undefined
  #reachableRevision = 0
  /** Keys of routes that the kernel did not use, as if they did not exist. */
  readonly #missed = new Set<string>()
  #isFull = false

  /** `ownPrefixes` returns this host's subnets and announced prefixes. */
  constructor(
    context: Context,
    { cluster, liveness, peers, store }: RouterWorld,
    doubts: Doubts,
    ownPrefixes: () => readonly Prefix[],
  ) {
    const { config } = context
    this.#context = context
    this.#config = config
    this.#doubts = doubts
    this.locals = new LocalNetworks(config, this.host, () => this.#kernel.fib)
    this.paths = new Paths(
      context,
      {
        host: this.host,
        nextHops: this.#nextHops,
        peers,
        installed: (prefix) => this.#kernel.fib.owned(this.#wanted.keyOf(prefix))?.target,
        rerouted: (prefix) => {
          this.#mark(this.#wanted.keyOf(prefix))
          context.wake('kernel')
        },
        endpointChanged: (far) => this.reselect(this.#rib.covering(far)),
        placeOf: (node) => cluster.records.record(node),
        detoursChanged: () => store.changed(),
      },
      store.stored.detours ?? [],
    )
    this.#rib = new Rib(config, (prefix) => cluster.announced(prefix), {
      guards: (prefix) =>
        this.locals.isCutOffBy(prefix) ||
        this.paths.swallows(prefix) ||
        this.#nextHops.anyInUse(prefix, (hop) => this.locals.isOnNetwork(hop)),
      isLocal: (prefix) => this.locals.surrounds(prefix),
      isInNetwork: (prefix) => this.locals.isInNetwork(prefix),
      isOwnAddress: (address) => this.host.has(address),
      hasBridge: config.bridge !== '',
      isGone: (node) => isGone(liveness.of(node)),
    })
    this.#wanted = new WantedFib(config, { rib: this.#rib, host: this.host, paths: this.paths })
    const isApart = (address: Address) =>
      this.host.has(address) ||
      this.#rib.get(hostPrefix(address)) !== undefined ||
      this.paths.isTestRoute(hostPrefix(address))
    const poolOf = (prefix: Prefix) =>
      config.pools.find((pool) => contains(pool.prefix, prefix))?.prefix.text
    this.#ownRoutes = new OwnRoutes(context, {
      locals: this.locals,
      prefixes: ownPrefixes,
      isApart,
      poolOf,
    })
    this.#usage = new Usage({
      table: config.table,
      aliensWithin: (prefix) => this.#insiders(prefix),
      isApart,
      poolOf,
    })
    this.#states = new RouteStates({
      keyOf: this.#wanted.keyOf,
      wanted: this.#wanted.of,
      owned: (key) => this.#kernel.fib.owned(key),
      alien: (key) => (this.locals.isLeaving(key.prefix) ? undefined : this.#kernel.fib.alien(key)),
      localNetwork: (prefix) => this.locals.overlapping(prefix),
      path: (prefix) => {
        const path = this.paths.of(prefix)
        return path && pathView(path, liveness.of(path.node), config, cluster.records)
      },
      offLink: this.#wanted.offLink,
      failure: (key) => this.#kernel.failure(key),
      bypass: (key) => this.#usage.bypass(key),
      connectionOf: (node) => peers.get(node)?.address,
    })
  }

  /** Nothing is wanted, due or in progress: every route is as it should be or is known to be impossible. */
  get settled(): boolean {
    return this.#dirty.size === 0 && this.#kernel.still
  }

  /** Sets where tunnels start, and the link of link-local next hops without an IPv4 next hop beside them. */
  relocate(ifindex: number, here: Underlay): void {
    this.#uplink = ifindex
    this.#nextHops.uplink = ifindex
    if (isEqual(here, this.paths.here)) return
    this.paths.here = here
    this.#reselectAll()
  }

  get reachableRevision(): number {
    return this.#reachableRevision
  }

  /** Prefixes of other nodes that this node's policy lets it route to. */
  get reachable(): Prefix[] {
    return this.#rib
      .all()
      .filter(isLetIn)
      .map(({ prefix }) => prefix)
  }

  /** Prefixes to which owned routes in the kernel lead, whether or not anybody announces them. */
  get routed(): Prefix[] {
    return [...this.#kernel.fib.allOwned()]
      .filter(({ target }) => target.type !== 'unreachable')
      .map(({ prefix }) => prefix)
  }

  /** Everything that other nodes announce, whether or not it gets a route. */
  get announced(): Pick<Rib, 'all' | 'covering'> {
    return this.#rib
  }

  get ownedCount(): number {
    return [...this.#kernel.fib.allOwned()].length
  }

  /** Names of all interfaces that routed traffic passes through, including the container bridge, ascending. */
  get passages(): string[] {
    const names = this.#nextHops.links().map((ifindex) => this.host.link(ifindex)?.name)
    if (this.#config.bridge && this.host.linkNamed(this.#config.bridge)) {
      names.push(this.#config.bridge)
    }
    for (const { name, up } of this.host.links()) if (up && this.#isDevice(name)) names.push(name)
    return [...new Set(names.filter((name) => name !== undefined))].sort()
  }

  get mode(): RouterMode {
    return this.#wanted.mode
  }

  set mode(mode: RouterMode) {
    this.#wanted.mode = mode
    this.#markOwned()
    this.#touchAll()
  }

  /** The number of owned routes that nobody announces or that have an earlier metric. */
  get leftovers(): number {
    return [...this.#kernel.fib.allOwned()].filter((route) => !this.#wanted.isSelected(route))
      .length
  }

  reselect(prefixes: Iterable<Prefix>): void {
    for (const prefix of prefixes) this.#reselect(prefix)
  }

  /**
   * Called when the next hops of a record changed. Judges routes again that may lose their network to a new next hop.
   */
  nextHopsChanged(change: { before: readonly Address[]; after: readonly Address[] }): void {
    for (const hop of hopsOf(change.after)) this.#nextHops.use(hop)
    for (const hop of hopsOf(change.before)) this.#nextHops.release(hop)
    for (const address of [...change.before, ...change.after]) {
      for (const prefix of this.#rib.covering(address)) this.#reselect(prefix)
    }
  }

  ownPrefixesChanged(): void {
    this.#ownRoutes.isStale = true
    this.#doubts.raise('route-found')
  }

  wantDump(): void {
    this.#kernel.forgetTries()
    this.#kernel.needDump()
  }

  /** Marks one of this part's assumptions as doubtful. Those of other parts are ignored. */
  ask(belief: Belief): void {
    if (belief === 'fib') this.#kernel.needDump()
    if (belief === 'next-hops') {
      this.#nextHops.doubt()
      this.#kernel.retryAll(({ outcome }) => outcome !== 'alien')
      this.#touchAll()
    }
    if (belief !== 'usage') return
    this.#ownRoutes.isStale = true
    for (const key of this.#kernel.fib.allOwned())
      if (!this.#wanted.isRefusal(key)) this.#usage.doubt(key)
  }

  dumped(dump: KernelDump): void {
    this.#replaceHost(dump)
    this.#findSubnets()
    this.#markOwned()
    this.#kernel.dumped(dump.routes)
    this.#markOwned()
    this.#markUnannounced()
    this.ask('usage')
    this.#reselectAll()
    this.#kernel.giveUpBlocked((text) => this.#dirty.get(text))
  }

  dumpFailed(): void {
    this.#kernel.dumpEnded()
  }

  changed(changes: readonly KernelChange[]): void {
    const drifted: Drift[] = []
    for (const change of changes) this.#change(change, drifted)
    const isConcerned = changes.some(
      (change) => 'address' in change && concerns(change.address, this.#situation),
    )
    if (isConcerned) {
      this.#findSubnets()
      this.#reselectAll()
    }
    const [first] = drifted
    if (!first) return
    const facts = { prefix: first.prefix.text, by: first.by, more: drifted.length - 1 }
    this.#context.note({ code: 'route-drifted', ...facts })
  }

  applied(results: readonly RouteResult[]): void {
    let added = 0
    let removed = 0
    for (const result of results) {
      this.#kernel.applied(result)
      const { change, outcome } = result
      if (outcome === 'done' && !this.#isForTests(change.key.prefix)) {
        if (change.type === 'add') added += 1
        else removed += 1
        this.#doubtAround(change.key.prefix)
      }
      // Compares again, since things may have changed. Failed writes wait for news.
      this.#mark(change.key)
    }
    if (added + removed > 0) {
      this.#doubts.raise('written')
      this.#context.note({ code: 'routes-written', added, removed })
    }
    if (results.some(({ outcome }) => outcome === 'forbidden')) {
      this.#context.note({ code: 'kernel-forbidden' })
    }
  }

  /** A route affects only those around it, and that of its own prefix, which it may hide by an earlier metric. */
  #doubtAround(prefix: Prefix): void {
    for (const around of [prefix, ...this.#rib.covering(address(prefix.family, prefix.first))])
      this.#usage.doubt(this.#wanted.keyOf(around))
  }

  /** Tests route single addresses that no container has, several times a minute. */
  #isForTests({ family, first, last }: Prefix): boolean {
    const around = first === last ? this.#rib.covering(address(family, first)) : []
    return around.some(
      (subnet) => this.#rib.get(subnet)?.kind === 'claim' && first - subnet.first < 2n,
    )
  }

  lookedUp(answers: readonly NextHopAnswer[]): void {
    const links = this.#nextHops.links()
    // A prefix that is routed into WireGuard looks like a LAN, and may hold the next hop of its own node.
    const moved = answers.flatMap(({ question, ifindex }) => {
      const isOwn = ifindex !== undefined && this.#isDevice(this.host.nameOf(ifindex))
      return this.#nextHops.answer({ question, ifindex: isOwn ? undefined : ifindex })
    })
    this.#touchUsersOf(moved)
    for (const address of moved) this.reselect(this.#rib.covering(address))
    if (!isEqual(links, this.#nextHops.links())) this.#doubts.raise('next-hop-moved')
  }

  used(answers: readonly UsageAnswer[]): void {
    const asked = new Set(this.#missed)
    for (const said of answers) {
      if (this.#ownRoutes.take(said)) continue
      const answer = this.#asWanted(said)
      const key = keyText(answer.question.key)
      // The kernel may have silently removed our route. A dump checks that, and then the question is asked again.
      if (!isMissing(answer)) this.#missed.delete(key)
      else if (!asked.has(key)) {
        this.#missed.add(key)
        this.#doubts.raise('route-missing')
        continue
      }
      if (this.#usage.answer(answer)) this.#unreported.add(answer.question.key.prefix.text)
    }
  }

  /** The kernel does not say which route rejects a packet, and a bridge without containers has no carrier. */
  #asWanted(answer: UsageAnswer): UsageAnswer {
    const { question, use } = answer
    const wanted = this.#wanted.of(question.key)?.target.type
    const saysNo = use.type === 'none' && use.error === 'EHOSTUNREACH'
    const isOurs =
      (saysNo && wanted === 'unreachable') || (use.type === 'dead' && wanted === 'on-link')
    return isOurs ? { question, use: { type: 'ours' } } : answer
  }

  /** Requests all due writes, reads and lookups, and reports problems. */
  flush(): void {
    const { questions, lost } = this.#nextHops.ask()
    this.#touchUsersOf(lost)
    const changes = this.#pendingChanges()
    if (changes.length > 0) this.#context.emit({ type: 'apply-routes', changes })
    if (questions.length > 0) this.#context.emit({ type: 'look-up-next-hops', questions })
    this.askDump()
    this.#report()
  }

  askDump(): void {
    if (this.#kernel.askDump()) this.#context.emit({ type: 'dump-kernel' })
  }

  /** False until it is known which hosts are behind routers. */
  get knowsPaths(): boolean {
    return this.#context.isInSync && this.#uplink !== undefined && this.#nextHops.areKnown
  }

  /** Tells whether the kernel has the routes and addresses for probes of this candidate. */
  readiness({ subnet, testRoute, trial, family }: Path, candidate: Candidate): Readiness {
    const own = this.paths.subnetOf(family)
    if (!subnet || !own) return 'unready'
    const isCaptured =
      candidate.kind === 'vxlan' &&
      this.#rib.covering(candidate.far).some((prefix) => this.paths.target(prefix))
    // A host keeps the gateway of a lost subnet for its remaining containers.
    const isLocal = this.host.has(gatewayOf(subnet))
    if (isCaptured || isLocal || this.#usage.bypass(this.#wanted.keyOf(subnet))) return 'unable'
    const key = this.#wanted.keyOf(testRoute ?? subnet)
    const [wanted, owned] = [this.#wanted.of(key), this.#kernel.fib.owned(key)]
    const isRouted =
      wanted && owned && sameTarget(wanted.target, owned.target) && !this.#kernel.isInFlight(key)
    return isRouted && (!trial || this.host.has(trialAddressOf(own))) ? 'ready' : 'unready'
  }

  /** Asks how the kernel uses the present routes, once no writes are pending. */
  askUsage(): void {
    const questions = this.#usage.ask(
      (key) => this.#wanted.isSelected(key) && this.#kernel.fib.owned(key) !== undefined,
    )
    questions.push(...this.#ownRoutes.ask())
    if (questions.length > 0) this.#context.emit({ type: 'look-up-usage', questions })
  }

  /** Reports each route once when it enters a bad state. */
  #report(): void {
    const full = this.#rib.problem
    if (full && !this.#isFull) this.#context.note(full)
    this.#isFull = full !== undefined
    for (const text of this.#unreported) {
      const selected = this.#rib.get({ text })
      const problem = selected && this.#states.report(selected)
      if (problem) this.#context.note(problem)
    }
    this.#unreported.clear()
  }

  problems(): Problem[] {
    const full = this.#rib.problem
    const ofRoutes = this.#rib.all().flatMap((selected) => this.#states.problem(selected) ?? [])
    return full ? [full, ...ofRoutes] : ofRoutes
  }

  view(): RouteView[] {
    const views = this.#rib.all().map((selected) => this.#states.view(selected))
    for (const kernel of this.#kernel.fib.allOwned()) {
      if (!this.#wanted.isSelected(kernel)) views.push(leftoverView(kernel))
    }
    return views
  }

  /** True if the kernel has and uses exactly the wanted routes. */
  get kernelEqual(): boolean {
    if (!this.settled || this.leftovers > 0) return false
    return this.#rib.all().every((selected) => {
      const state = this.#states.of(selected)
      if (state === 'refused') return true
      const key = this.#wanted.keyOf(selected.prefix)
      if (!this.#usage.isKnown(key)) return false
      const bypass = this.#usage.bypass(key)
      // More specific routes rightly take their part of a prefix. That is reported, but is no fault.
      return state === 'installed' || (bypass?.type === 'shadowed' && bypass.part === 'some')
    })
  }

  #reselect(prefix: Prefix): void {
    const key = this.#wanted.keyOf(prefix)
    this.selections += 1
    const wasLetIn = isLetIn(this.#rib.get(prefix))
    if (!this.#rib.select(prefix)) {
      this.#states.forget(prefix)
      this.#missed.delete(keyText(key))
    } else if (this.#kernel.fib.owned(key) && !this.#usage.isKnown(key)) {
      this.#usage.doubt(key)
      this.#doubts.raise('route-found')
    }
    if (isLetIn(this.#rib.get(prefix)) !== wasLetIn) this.#reachableRevision += 1
    this.#kernel.retry(key)
    this.#touch(prefix)
  }

  #reselectAll(): void {
    for (const { prefix } of this.#rib.all()) this.#reselect(prefix)
  }

  #touchUsersOf(addresses: readonly Address[]): void {
    if (addresses.length === 0) return
    const moved = new Set(addresses.map(({ text }) => text))
    for (const { prefix, outcome } of this.#rib.all()) {
      if ('hop' in outcome && moved.has(outcome.hop.address.text)) {
        this.#kernel.retry(this.#wanted.keyOf(prefix))
        this.#touch(prefix)
      }
    }
  }

  #touchAll(): void {
    this.#markUnannounced()
    for (const { prefix } of this.#rib.all()) this.#touch(prefix)
  }

  #touch(prefix: Prefix): void {
    this.#mark(this.#wanted.keyOf(prefix))
    // Only the kernel knows which paths worked before this agent started.
    if (!this.#context.isMet('kernel')) return
    const { outcome, kind } = this.#rib.get(prefix) ?? {}
    const isReached = outcome && 'hop' in outcome && !outcome.isGone
    this.paths.put(prefix, isReached ? { ...outcome, isSubnet: kind === 'claim' } : undefined)
  }

  #findSubnets(): void {
    const isOfPool = (subnet: Prefix) => this.#config.pools.some((pool) => isSubnet(pool, subnet))
    this.paths.subnets = this.locals.subnets.filter(isOfPool)
  }

  #markOwned(): void {
    for (const key of this.#kernel.fib.allOwned()) this.#mark(key)
  }

  #mark(key: RouteKey): void {
    this.#dirty.set(keyText(key), { prefix: key.prefix, metric: key.metric })
    this.#unreported.add(key.prefix.text)
  }

  /** Routes that exist for this host's own purposes. */
  #markUnannounced(): void {
    for (const key of this.#wanted.refusals) this.#mark(key)
    for (const prefix of this.paths.testRoutes) this.#mark(this.#wanted.keyOf(prefix))
  }

  #pendingChanges(): RouteChange[] {
    const changes: RouteChange[] = []
    const removals = this.mode === 'held' ? 'held' : 'allowed'
    for (const [text, key] of this.#dirty) {
      // Its result will mark the key as dirty again.
      if (this.#kernel.isInFlight(key)) continue
      // The key stays dirty. The write that it waits for comes now or has yet to be answered.
      if (removals === 'allowed' && this.#isServing(key)) continue
      this.#dirty.delete(text)
      const wanted = this.#wanted.of(key)
      if (this.#kernel.isHopeless(key, wanted?.target) || this.#wanted.isAwaited(key)) continue
      const needed = reconcileKey(key, wanted, this.#kernel.fib, { removals })
      for (const change of withoutGap(needed, this.#kernel.fib.owned(key)?.target)) {
        this.#kernel.sent(change.key)
        changes.push(change)
      }
    }
    return changes
  }

  /** True for a route with an earlier metric that must stay until the wanted one exists. */
  #isServing(key: RouteKey): boolean {
    const { fib } = this.#kernel
    const current = this.#wanted.keyOf(key.prefix)
    if (key.metric === current.metric || this.#wanted.isRefusal(key) || !fib.owned(key))
      return false
    if (this.#wanted.isAwaited(current)) return true
    const wanted = this.#wanted.of(current)
    if (!wanted || fib.owned(current) || fib.alien(current)) return false
    return !this.#kernel.isHopeless(current, wanted.target)
  }

  #change(change: KernelChange, drifted: Drift[]): void {
    const count = change.type === 'foreign-routes-changed' ? change.count : 1
    for (const cause of causesOf(change, this.#situation)) this.#doubts.raise(cause, count)
    switch (change.type) {
      case 'route-added':
      case 'route-removed':
        this.#routeChanged(change.route, change.type, drifted)
        if (change.route.owned || !this.locals.isInPools(change.route.prefix)) return
        for (const prefix of this.#rib.overlapping(change.route.prefix)) this.#reselect(prefix)
        return
      case 'link-changed':
        this.host.putLink(change.link)
        return this.#linkMoved(change.link.name)
      case 'link-removed':
        this.host.dropLink(change.ifindex)
        return this.#linkMoved(change.name)
      case 'address-added':
        return this.host.putAddress(change.address)
      case 'address-removed':
        return this.host.dropAddress(change.address)
    }
  }

  #linkMoved(name: string): void {
    if (this.#isDevice(name)) this.#touchAll()
  }

  #isDevice(name: string): boolean {
    return name === this.#config.tunnel?.device || name === this.#config.wireguardDevice
  }

  #routeChanged(route: KernelRoute, type: 'route-added' | 'route-removed', drifted: Drift[]): void {
    const before = this.#kernel.fib.owned(route)
    this.#kernel.changed(route, type)
    this.#mark(route)
    const wanted = this.#wanted.of(route)
    if (!route.owned || !wanted) return
    if (type === 'route-removed') {
      // Another program may remove a route before the kernel's answer to our write arrives.
      if (!before && !this.#kernel.isInFlight(route)) return
      drifted.push({ prefix: route.prefix, by: 'removed' })
    } else if (before && !sameTarget(route.target, wanted.target)) {
      drifted.push({ prefix: route.prefix, by: 'changed' })
    }
  }

  #replaceHost(dump: KernelDump): void {
    for (const held of [...this.host.addresses()]) this.host.dropAddress(held)
    for (const link of [...this.host.links()]) this.host.dropLink(link.ifindex)
    for (const link of dump.links) this.host.putLink(link)
    for (const held of dump.addresses) this.host.putAddress(held)
  }

  #matters({ ifindex, name }: Link): boolean {
    if (ifindex === this.#uplink || name === this.#config.bridge) return true
    if (this.#isDevice(name)) return true
    if (this.#nextHops.usesLink(ifindex)) return true
    for (const { target } of this.#kernel.fib.allAliens()) {
      // The links of a multipath route's next hops are not known here.
      if (target.type === 'other' && target.ifindex === undefined) return true
      if (target.type !== 'unreachable' && target.ifindex === ifindex) return true
    }
    return false
  }

  *#insiders(prefix: Prefix): Generator<{ prefix: Prefix; text: string }> {
    for (const alien of this.#kernel.aliensWithin(prefix)) {
      yield { prefix: alien.prefix, text: routeText(alien, this.host.nameOf) }
    }
  }
}
