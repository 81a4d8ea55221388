/** Selects the routes that this host should have, whenever the cluster or the kernel changes. */

import type { Cluster } from '../claims/cluster.ts'
import type { CoreConfig } from '../config.ts'
import { type Address, address } from '../ip/address.ts'
import { gatewayOf, isSubnet } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import { KernelRoutes, sameTarget } from '../kernel/kernel-routes.ts'
import { type Host, LocalNetworks } from '../kernel/networks.ts'
import type {
  KernelChange,
  KernelDump,
  Link,
  NextHopAnswer,
  RouteKey,
  RouteResult,
  RouteTarget,
} from '../kernel/route.ts'
import type { LivenessJudge } from '../liveness/liveness.ts'
import { isGone } from '../liveness/observations.ts'
import type { Problem } from '../note.ts'
import type { Candidate } from '../paths/candidates.ts'
import { pathView } from '../paths/diagnosis.ts'
import { hopsOf, type NextHops } from '../paths/next-hops.ts'
import type { Path } from '../paths/path.ts'
import type { PathFinder } from '../paths/path-finder.ts'
import type { Paths } from '../paths/paths.ts'
import type { Readiness } from '../paths/probe.ts'
import type { Peers } from '../records/peers.ts'
import type { Underlay } from '../records/record.ts'
import { Backlog } from '../step/backlog.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import type { RouteView } from '../view.ts'
import { isPermitted, isVolatile, Rib, type RouterMode, WantedFib } from './rib.ts'
import { leftoverView, RouteStates } from './route-states.ts'
import { type Drift, RouteWriter } from './route-writer.ts'
import { type Belief, causesOf, concerns, type Situation, type Staleness } from './staleness.ts'
import { UsageChecks } from './usage-checks.ts'

export interface RouterWorld {
  readonly cluster: Cluster
  readonly liveness: LivenessJudge
  readonly peers: Peers
  readonly host: Host
  readonly finder: PathFinder
}

export class Router {
  readonly host: Host
  readonly locals: LocalNetworks
  readonly paths: Paths
  readonly checks: UsageChecks
  /** Increases whenever a prefix is judged. */
  selections = 0
  readonly #context: Context
  readonly #config: CoreConfig
  readonly #staleness: Staleness
  readonly #rib: Rib
  readonly #kernel = new KernelRoutes()
  readonly #nextHops: NextHops
  readonly #wanted: WantedFib
  readonly #writer: RouteWriter
  readonly #states: RouteStates
  readonly #situation: Situation = {
    link: (ifindex) => this.host.link(ifindex),
    matters: (link) => this.#matters(link),
    seeksLinks: () => this.#nextHops.anyOffLink(),
    anyObstacle: () => this.#kernel.anyObstacle,
  }
  /** Prefixes to judge again, because the host has changed. */
  readonly #backlog: Backlog<Prefix>
  /** A link or an address has changed since all prefixes were last judged. */
  #isOutdated = false
  /** Undefined until the kernel has said which interface it is. */
  #uplink: number | undefined
  #reachableRevision = 0
  #isFull = false

  /** `ownPrefixes` returns this host's subnets and announced prefixes. */
  constructor(
    context: Context,
    { cluster, liveness, peers, host, finder }: RouterWorld,
    staleness: Staleness,
    ownPrefixes: () => readonly Prefix[],
  ) {
    const { config } = context
    this.#context = context
    this.#config = config
    this.#staleness = staleness
    this.#backlog = new Backlog(
      (run) => context.timer('routes', run),
      (prefixes) => {
        this.reselect(prefixes)
        context.wake('kernel', 'host')
      },
    )
    this.host = host
    this.paths = finder.paths
    this.#nextHops = finder.nextHops
    this.locals = new LocalNetworks(config, this.host, () => this.#kernel.fib)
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
    const changed = (prefix: Prefix) => this.#states.changed(prefix)
    this.#writer = new RouteWriter(this.#kernel, this.#wanted, changed)
    this.checks = new UsageChecks(context, {
      ...{ host, staleness, ownPrefixes, changed, locals: this.locals, paths: this.paths },
      ...{ rib: this.#rib, wanted: this.#wanted, kernel: this.#kernel },
    })
    this.#states = new RouteStates({
      selected: (text) => this.#rib.get({ text }),
      isChecked: (key) => this.checks.usage.isKnown(key),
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
      bypass: (key) => this.checks.usage.bypass(key),
      connectionOf: (node) => peers.get(node)?.address,
    })
  }

  /** Nothing is wanted, due or in progress: every route is as it should be or is known to be impossible. */
  get settled(): boolean {
    return this.#writer.isSettled && this.#backlog.isIdle
  }

  /** Sets where tunnels start, and the link of link-local next hops without an IPv4 next hop beside them. */
  relocate(ifindex: number, here: Underlay): void {
    this.#uplink = ifindex
    this.#nextHops.uplink = ifindex
    if (isEqual(here, this.paths.here)) return
    this.paths.here = here
    // At once, because a guard for only some of the paths would cut off the others.
    this.reselect(this.#rib.prefixes())
  }

  get reachableRevision(): number {
    return this.#reachableRevision
  }

  /** Prefixes of other nodes that this node's policy lets it route to. */
  get reachable(): Prefix[] {
    return this.#rib.prefixes(isPermitted)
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
    this.#writer.markOwned()
    this.#touchAll()
  }

  /** The number of owned routes that nobody announces or that have an earlier metric. */
  get leftovers(): number {
    return [...this.#kernel.fib.allOwned()].filter((route) => !this.#wanted.isSelected(route))
      .length
  }

  installed(prefix: Prefix): RouteTarget | undefined {
    return this.#kernel.fib.owned(this.#wanted.keyOf(prefix))?.target
  }

  rerouted(prefix: Prefix): void {
    this.#writer.mark(this.#wanted.keyOf(prefix))
    this.#context.wake('kernel')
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

  wantDump(): void {
    this.#kernel.forgetTries()
    this.#kernel.needDump()
  }

  /** Marks one of this part's assumptions as stale. Those of other parts are ignored. */
  ask(belief: Belief): void {
    if (belief === 'fib') this.#kernel.needDump()
    if (belief === 'next-hops') {
      this.#nextHops.markStale()
      for (const { key, outcome } of this.#kernel.failures)
        if (outcome !== 'alien') this.#retry(key)
      if (this.#isOutdated) this.#reselectAll()
    }
    if (belief === 'usage') this.checks.markAllStale()
  }

  /** Judges only what the dump shows to be different, unless it is the first. */
  dumped(dump: KernelDump, which: 'first' | 'later'): void {
    // A dump may overtake a notification, which then seems to change nothing.
    if (which === 'later') for (const change of this.host.changesTo(dump)) this.#raise(change)
    this.host.replace(dump)
    this.#findSubnets()
    const { keys, hasOtherAliens } = this.#kernel.dumped(dump.routes)
    for (const key of keys) this.#writer.mark(key)
    this.#markUnannounced()
    if (which === 'first') this.reselect(this.#rib.prefixes())
    else if (this.#isOutdated || hasOtherAliens) this.#reselectAll()
    else this.#backlog.add(this.#rib.prefixes((selected) => isVolatile(selected, this.paths.here)))
    this.#kernel.giveUpBlocked((key) => this.#wanted.isSelected(key))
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
        this.checks.markStaleAround(change.key.prefix)
      }
      // Compares again, since things may have changed. Failed writes wait for news.
      this.#writer.mark(change.key)
    }
    if (added + removed > 0) {
      this.#staleness.raise('written')
      this.#context.note({ code: 'routes-written', added, removed })
    }
    if (results.some(({ outcome }) => outcome === 'forbidden')) {
      this.#context.note({ code: 'kernel-forbidden' })
    }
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
    if (!isEqual(links, this.#nextHops.links())) this.#staleness.raise('next-hop-moved')
  }

  /** Requests all due writes, reads and lookups, and reports problems. */
  flush(): void {
    const { questions, lost } = this.#nextHops.ask()
    this.#touchUsersOf(lost)
    const changes = this.#writer.takeChanges()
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
  readiness(path: Path, candidate: Candidate): Readiness {
    const { subnet, testRoute, family } = path
    const own = this.paths.subnetOf(family)
    if (!subnet || !own) return 'unready'
    const isCaptured =
      candidate.kind === 'vxlan' &&
      this.#rib.covering(candidate.far).some((prefix) => this.paths.target(prefix))
    // A host keeps the gateway of a lost subnet for its remaining containers.
    const isLocal = this.host.has(gatewayOf(subnet)) && !path.sharesGateway
    if (isCaptured || isLocal || this.checks.usage.bypass(this.#wanted.keyOf(subnet)))
      return 'unable'
    const key = this.#wanted.keyOf(testRoute ?? subnet)
    const [wanted, owned] = [this.#wanted.of(key), this.#kernel.fib.owned(key)]
    const isRouted =
      wanted && owned && sameTarget(wanted.target, owned.target) && !this.#kernel.isInFlight(key)
    return isRouted && this.host.has(path.probeAddressIn(own)) ? 'ready' : 'unready'
  }

  /** Reports each route once when it enters a bad state. */
  #report(): void {
    const full = this.#rib.problem
    if (full && !this.#isFull) this.#context.note(full)
    this.#isFull = full !== undefined
    for (const problem of this.#states.takeNews()) this.#context.note(problem)
  }

  problems(): Problem[] {
    const full = this.#rib.problem
    const ofRoutes = this.#states.open.flatMap((selected) => this.#states.problem(selected) ?? [])
    return full ? [full, ...ofRoutes] : ofRoutes
  }

  *view(): Generator<RouteView> {
    for (const prefix of this.#rib.prefixes()) {
      const selected = this.#rib.get(prefix)
      if (selected) yield this.#states.view(selected)
    }
    for (const kernel of [...this.#kernel.fib.allOwned()]) {
      if (!this.#wanted.isSelected(kernel)) yield leftoverView(kernel)
    }
  }

  /** True if the kernel has and uses exactly the wanted routes. */
  get kernelEqual(): boolean {
    return this.settled && this.#states.areInUse && this.leftovers === 0
  }

  #reselect(prefix: Prefix): void {
    const key = this.#wanted.keyOf(prefix)
    this.selections += 1
    const wasPermitted = isPermitted(this.#rib.get(prefix))
    if (this.#rib.select(prefix)) this.checks.selected(key)
    else {
      this.#states.forget(prefix)
      this.checks.forget(key)
    }
    if (isPermitted(this.#rib.get(prefix)) !== wasPermitted) this.#reachableRevision += 1
    this.#kernel.retry(key)
    this.#touch(prefix)
  }

  #reselectAll(): void {
    this.#isOutdated = false
    this.#markUnannounced()
    this.#backlog.add(this.#rib.prefixes())
  }

  #retry(key: RouteKey): void {
    this.#kernel.retry(key)
    this.#writer.mark(key)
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
    this.#writer.mark(this.#wanted.keyOf(prefix))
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

  /** Routes that exist for this host's own purposes. */
  #markUnannounced(): void {
    for (const key of this.#wanted.refusals) this.#writer.mark(key)
    for (const prefix of this.paths.testRoutes) this.#writer.mark(this.#wanted.keyOf(prefix))
  }

  #raise(change: KernelChange): void {
    const count = change.type === 'foreign-routes-changed' ? change.count : 1
    for (const cause of causesOf(change, this.#situation)) {
      this.#staleness.raise(cause, count)
      this.#isOutdated ||= /^(link|address)-/.test(cause)
    }
  }

  #change(change: KernelChange, drifted: Drift[]): void {
    this.#raise(change)
    switch (change.type) {
      case 'route-added':
      case 'route-removed':
        this.#writer.routeChanged(change.route, change.type, drifted)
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
}
