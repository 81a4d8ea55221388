/** Watches a swarm: keeps the ledgers, runs the checkers, and measures each phase. */

import type { CommandResult, Effect } from '../../src/core/effect.ts'
import type { Address } from '../../src/core/ip/address.ts'
import { address, bitsOf } from '../../src/core/ip/address.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { Note } from '../../src/core/note.ts'
import { fullMeshMax } from '../../src/core/records/peers.ts'
import { type Entry, type NodeId, recordIn } from '../../src/core/records/record.ts'
import { invariant } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import { Allocations } from './allocations.ts'
import {
  type Activity,
  Authenticity,
  agreement,
  aliensUntouched,
  claiming,
  convergence,
  encryptedDelivery,
  fewConnections,
  inSyncGate,
  noTheft,
  quiet,
  undisturbed,
  uniqueness,
  Versions,
} from './checkers.ts'
import { Expectation } from './expectation.ts'
import { Floods } from './floods.ts'
import type { Host, Watcher } from './host.ts'
import type { PortName } from './host-ports.ts'
import type { Insider } from './insider.ts'
import { isTestRoute, uplinkIndex } from './kernel.ts'
import { leasesLive, names } from './lease-checkers.ts'
import type { Ledger } from './ledger.ts'
import { Ledgers } from './ledgers.ts'
import type { Network } from './network.ts'
import type { Island, Observed, Violation } from './observed.ts'
import type { Operator } from './operator.ts'
import { type Phase, PhaseInProgress, sum, type Work } from './phase.ts'
import { leasesOf, ownRecord } from './stored.ts'
import type { Endpoint } from './traffic.ts'
import { exchange, traffic } from './traffic.ts'
import { hostBehind } from './underlay.ts'
import type { World } from './world.ts'

/** Ends a scenario, because later results would be meaningless. */
export class NotSettled extends Error {}

const pollMs = 100
/** Time for pending gossip to end after the last kernel is complete. */
const drainMs = 10_000
const quietMs = 60_000
/** A node knows within this time whether its peers agree. */
const agreementMs = 3_000
/** Interval between checks of permanent conditions. */
const checkMs = 500

export interface Watched {
  readonly world: World
  readonly network: Network
  readonly hosts: readonly Host[]
  readonly running: readonly Host[]
  readonly isRough: boolean
  readonly acceptsDetours: boolean
  checkKernel(host: Host): Violation[]
  onNote(note: Note): void
  hostAt(address: Address): Host | undefined
  mark(what: string): void
}

export class Referee implements Watcher {
  readonly violations: Violation[] = []
  readonly planted = new Map<Host, Map<string, KernelRoute>>()
  readonly #inSync = new Set<Host>()
  /** Hosts whose agents must be running. */
  readonly wanted = new Set<Host>()
  #laggard: NodeId | undefined
  /** The nodes that the operator locks out. */
  readonly disowned = new Set<NodeId>()
  readonly ledgers = new Ledgers(
    ({ origin, certificate }) =>
      this.disowned.has(origin) || this.#operator?.isRevoked(certificate) === true,
  )
  readonly versions = new Versions()
  readonly #authenticity = new Authenticity()
  readonly #floods = new Floods()
  readonly allocations = new Allocations()
  readonly insiders: Insider[] = []
  /** For processes that have not published anything yet. */
  readonly #bootedWith = new Map<Host, Entry>()
  /** The hosts whose traffic must not be interrupted. */
  readonly #flowing = new Map<Host, Endpoint>()
  #published = 0
  readonly phases: Phase[] = []
  readonly #swarm: Watched
  readonly #operator: Operator | undefined
  #phase: PhaseInProgress

  constructor(swarm: Watched, operator: Operator | undefined) {
    this.#swarm = swarm
    this.#operator = operator
    this.#phase = this.#newPhase()
  }

  /** Called before an agent starts. */
  booting(host: Host): void {
    this.#inSync.delete(host)
    // Hosts without a ledger would be on no island, and so count as settled.
    this.#ledgerOf(host)
    const { entry } = host.store.load().own
    if (entry) this.#bootedWith.set(host, entry)
  }

  /** Runs until all checks succeed. At the time limit it reports the violations and ends the scenario. */
  settle(name: string, withinMs: Millis = 90_000): void {
    const isSettled = this.#swarm.world.runUntil(() => this.#isSettled(), {
      withinMs,
      everyMs: pollMs,
    })
    if (!isSettled) {
      for (const found of this.#discontent()) {
        this.violations.push({ ...found, what: `${found.what} (${name}, after ${withinMs} ms)` })
      }
      throw new NotSettled(name)
    }
    const end = { hosts: this.#swarm.running.length, work: this.work() }
    this.phases.push(this.#phase.end(name, end, this.#swarm.world.now))
    this.#swarm.mark(`settled: ${name}`)
    this.#phase = this.#newPhase()
  }

  /** Runs on, and starts a new phase for the measurements. */
  rest(forMs: Millis): void {
    this.#swarm.world.runFor(forMs)
    this.#phase = this.#newPhase()
  }

  /** Runs for a minute in which nothing may be written or gossiped. */
  stayQuiet(name: string): void {
    this.#swarm.world.runFor(drainMs)
    const before = this.#activity()
    this.#swarm.world.runFor(quietMs)
    this.violations.push(...fewConnections(this.#swarm.running.map((host) => this.#observe(host))))
    this.violations.push(...quiet(name, before, this.#activity()), ...this.#discontent())
    this.violations.push(...this.#untruths())
    this.#phase = this.#newPhase()
  }

  /** Checks after every call of a port during `play` that all containers still reach one another. */
  keepTraffic(play: () => void): void {
    for (const host of this.#swarm.hosts) {
      const { name, kernel, wireguard } = host
      for (const { prefix: subnet } of ownRecord(host)?.claims ?? []) {
        this.#flowing.set(host, {
          name,
          kernel,
          wireguard,
          subnet,
          address: address(subnet.family, subnet.last - 1n),
        })
      }
    }
    play()
    this.#flowing.clear()
  }

  /** Runs on. At every check the running hosts must still have their present subnets. */
  endure(name: string, forMs: Millis): void {
    const held = new Map<NodeId, Prefix>()
    for (const host of this.#swarm.running) {
      const [claim] = ownRecord(host)?.claims ?? []
      if (claim) held.set(host.config.self, claim.prefix)
    }
    const end = this.#swarm.world.now + forMs
    while (this.#swarm.world.now < end) {
      this.#swarm.world.runFor(checkMs)
      const hosts = this.#swarm.running.map((host) => this.#observe(host))
      const islands = this.islands()
      const found = [
        ...undisturbed(hosts, held),
        ...islands.flatMap((island) => leasesLive(island)),
        ...this.#authenticity.violations(hosts),
      ]
      for (const each of found) this.violations.push({ ...each, what: `${each.what} (${name})` })
      if (found.length > 0) throw new NotSettled(name)
    }
    this.#phase = this.#newPhase()
  }

  /** If all nodes agree, each host must report that. One that has just got a new peer cannot know that yet. */
  #untruths(): Violation[] {
    let unsure = this.#swarm.running
    const haveAgreed = () => {
      unsure = unsure.filter(({ agent }) => agent?.view().convergence.digestsEqual === false)
      return unsure.length === 0
    }
    this.#swarm.world.runUntil(haveAgreed, { withinMs: agreementMs, everyMs: pollMs })
    return unsure.map(({ name }) => ({
      checker: 'truth',
      host: name,
      what: 'it does not say that it agrees',
    }))
  }

  wrote(host: Host, entry: Entry): void {
    this.#authenticity.wrote(entry)
    // In a large cluster, news that is not urgent spreads only by comparisons.
    if (this.#swarm.hosts.length > fullMeshMax) this.#ledgerOf(host).write(entry)
  }

  published(host: Host, entry: Entry): void {
    const ledger = this.#ledgerOf(host)
    const before = this.#durablyBefore(host, entry) ?? ledger.get(entry.body.origin)
    this.#published += 1
    this.violations.push(...this.versions.published(host, entry))
    // A host and its copy confirm claims independently.
    if (entry.body.origin === host.config.self && !this.versions.isExempt(host.config.self)) {
      this.violations.push(
        ...noTheft(host, { before, after: entry }, ledger.past, {
          fenceOf: (prefix) => ledger.fenceOf(prefix),
          support: (owned) => ledger.support(owned),
          mayMove: (prefix) => this.#operator?.mayMove(host.config.self, prefix) === true,
        }),
      )
    }
    ledger.write(entry)
  }

  decided(host: Host, effects: readonly Effect[]): void {
    const { hosts, world } = this.#swarm
    const floods = this.#floods.check(host, effects, { hosts: hosts.length, now: world.now })
    this.violations.push(...floods)
    if (floods.length > 0) throw new NotSettled('flood')
    for (const effect of effects) {
      if (effect.type === 'note' && effect.note.code === 'in-sync') this.#inSync.add(host)
      if (effect.type !== 'apply-routes') continue
      this.violations.push(...inSyncGate(host, this.#inSync.has(host), effect.changes))
    }
  }

  called(host: Host, port: PortName): void {
    const endpoint = this.#flowing.get(host)
    const cut = endpoint ? traffic(endpoint, this.#flowing.values()) : []
    cut.push(...this.#swarm.checkKernel(host))
    this.violations.push(...cut)
    if (cut.length > 0) throw new NotSettled('traffic')
    if (port !== 'routes') return
    this.#phase.applied(this.#swarm.world.now)
    this.violations.push(...aliensUntouched([this.#observe(host)]))
  }

  replied(host: Host, id: number, result: CommandResult): void {
    this.violations.push(...this.allocations.replied(host, id, result))
  }

  noted(_host: Host, note: Note): void {
    this.#phase.noted(note, this.#swarm.world.now)
    this.#swarm.onNote(note)
  }

  /** Returns the last stored record. One that was only gossiped while it was being written may be lost. */
  #durablyBefore(host: Host, { body }: Entry): Entry | undefined {
    if (body.origin !== host.config.self) return undefined
    const stored = this.#bootedWith.get(host)
    const isFirst = stored && body.version.incarnation > stored.body.version.incarnation
    this.#bootedWith.delete(host)
    return isFirst ? stored : undefined
  }

  /** Like `discontent`, but stops at the first violation, because it is called often and usually finds one. */
  #isSettled(): boolean {
    if ([...this.wanted].some((host) => !host.isRunning)) return false
    for (const island of this.islands()) {
      if (new Set(island.hosts.map((host) => host.view().root)).size > 1) return false
      if (claiming(island).length > 0) return false
      const expectation = new Expectation(island)
      // The host that was late at the last check is the most likely one to be late again.
      for (const host of island.hosts.toSorted((a) => (a.id === this.#laggard ? -1 : 0))) {
        if (expectation.isMet(host)) continue
        if (convergence({ ...island, hosts: [host] }).length === 0) continue
        this.#laggard = host.id
        return false
      }
    }
    return this.#discontent().length === 0
  }

  #discontent(): Violation[] {
    const idle = [...this.wanted].filter((host) => !host.isRunning)
    return [
      ...idle.map(({ name }) => ({ checker: 'running', host: name, what: 'no agent runs' })),
      ...aliensUntouched(this.#swarm.running.map((host) => this.#observe(host))),
      ...this.allocations.grants.kept(this.#swarm.running.map((host) => this.#observe(host))),
      ...this.islands().flatMap((island) =>
        [
          claiming,
          uniqueness,
          convergence,
          agreement,
          leasesLive,
          names,
          encryptedDelivery,
        ].flatMap((check) => check(island)),
      ),
    ]
  }

  islands(): Island[] {
    return [...this.ledgers.all()].flatMap(([group, ledger]) => {
      const hosts = this.hostsIn(group, this.#swarm.running)
      for (const host of hosts) {
        const { entry } = host.store.load().own
        if (entry) ledger.write(entry)
      }
      if (hosts.length === 0) return []
      const { records } = ledger
      return [
        {
          hosts: hosts.map((host) => this.#observe(host)),
          standings: ledger.standings,
          records,
          keepers: records.filter(({ kept }) => kept.length > 0),
          recordOf: (origin: NodeId) => {
            const body = ledger.get(origin)?.body
            return body?.kind === 'record' ? body : undefined
          },
          isGone: (origin: NodeId) =>
            this.#swarm.network.isGone(origin, group) &&
            // Only its neighbours can tell that a hidden host is gone.
            !(recordIn(ledger.get(origin))?.nat && isOnlyMissed(hosts[0], origin)),
          isStrange: ({ text }: Prefix) => this.insiders.some(({ wanted }) => wanted.has(text)),
        },
      ]
    })
  }

  #observe(host: Host): Observed {
    const isOfTest = (route: KernelRoute): boolean =>
      host.config.pools.some(
        ({ prefix: { family }, subnetLength }) =>
          family === route.prefix.family &&
          isTestRoute(route, 1n << BigInt(bitsOf(family) - subnetLength)),
      )
    return {
      name: host.name,
      id: host.config.self,
      config: host.config,
      own: ownRecord(host),
      routes: host.kernel.routes.filter(
        (route) =>
          !(route.owned && (isReserved(route) || (this.#swarm.isRough && isOfTest(route)))),
      ),
      conditionsAt: (at) => this.#swarm.hostAt(at)?.kernel.conditions,
      ...(this.#swarm.acceptsDetours && { isDetour: (route) => this.#carries(host, route) }),
      ...(host.encryption && { behindWireguard: (to) => this.#behindWireguard(host, to) }),
      uplink: uplinkIndex,
      tunnel: host.kernel.linkIndex('starling-x') ?? 0,
      bridge: host.kernel.linkIndex(host.config.bridge),
      leases: leasesOf(host),
      planted: [...(this.planted.get(host)?.values() ?? [])],
      view: () => {
        const { agent } = host
        invariant(agent !== undefined, 'only running hosts are viewed')
        return agent.view()
      },
    }
  }

  #behindWireguard(host: Host, to: Address): NodeId | undefined {
    const subnet = ownRecord(host)?.claims[0]?.prefix
    const kernel = subnet && host.wireguard.carry({ from: gatewayOf(subnet), to }, 'look')
    return this.#swarm.hosts.find((other) => other.kernel === kernel)?.config.self
  }

  /** True if packets of full size pass between the host and the one that the route leads to. */
  #carries(host: Host, { target }: KernelRoute): boolean {
    const far = hostBehind(target)
    const [a, b] = [host, far && this.#swarm.hostAt(far)].map((end) => {
      const subnet = end && ownRecord(end)?.claims[0]?.prefix
      return subnet && { kernel: end.kernel, address: address(subnet.family, subnet.last - 1n) }
    })
    return a !== undefined && b !== undefined && exchange(a, b)
  }

  #activity(): Activity {
    const { kernelWrites, gossipMessages } = this.work()
    return {
      kernelWrites: this.#swarm.acceptsDetours ? 0 : kernelWrites,
      published: this.#published,
      gossip: gossipMessages,
    }
  }

  #newPhase(): PhaseInProgress {
    return new PhaseInProgress(this.work(), this.#swarm.world.now)
  }

  work(): Work {
    const traffic = [...this.#swarm.network.traffic.values()]
    return {
      gossipMessages: sum(traffic, (of) => of.gossipMessages),
      syncMessages: sum(traffic, (of) => of.syncMessages),
      bytes: sum(traffic, ({ bytes }) => bytes),
      probes: sum(traffic, ({ probes }) => probes),
      kernelWrites: sum(
        this.#swarm.hosts,
        ({ kernel }) => kernel.writes - (this.#swarm.isRough ? kernel.testWrites : 0),
      ),
    }
  }

  #ledgerOf(host: Host): Ledger {
    return this.ledgers.of(this.#swarm.network.groupOf(host.config.self))
  }

  hostsIn(group: number, hosts: readonly Host[]): Host[] {
    return hosts.filter((host) => this.#swarm.network.groupOf(host.config.self) === group)
  }
}

/** A hidden node stays `suspect` if only one of the open nodes is left to miss it. */
function isOnlyMissed(viewer: Host | undefined, node: NodeId): boolean {
  const seen = viewer?.agent?.view().nodes.find(({ record }) => record.origin === node)
  return seen?.liveness === 'agent-down' || seen?.liveness === 'suspect'
}

/** The route of a prefix that a feature has reserved. Its own tests judge that. */
const isReserved = ({ prefix, target }: KernelRoute): boolean =>
  target.type === 'on-link' && prefix.first < prefix.last
