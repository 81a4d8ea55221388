/** All hosts on one simulated network, with all checkers. Scenarios act on it. */

import type { Lease } from '../../src/core/addresses/lease.ts'
import type { CoreTiming } from '../../src/core/config.ts'
import type { CommandResult, Effect, Snapshot } from '../../src/core/effect.ts'
import type { Command } from '../../src/core/event.ts'
import type { Address } from '../../src/core/ip/address.ts'
import { address } from '../../src/core/ip/address.ts'
import type { Pool } from '../../src/core/ip/pool.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { Note } from '../../src/core/note.ts'
import { fullMeshMax } from '../../src/core/records/peers.ts'
import {
  type Entry,
  isRecord,
  type NodeId,
  type NodeRecord,
  recordIn,
} from '../../src/core/records/record.ts'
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
import type { Host, Watcher } from './host.ts'
import type { PortName } from './host-ports.ts'
import { Insider } from './insider.ts'
import { isTestRoute, uplinkIndex } from './kernel.ts'
import { leasesLive, names } from './lease-checkers.ts'
import type { Ledger } from './ledger.ts'
import { Ledgers } from './ledgers.ts'
import type { Location } from './location.ts'
import { clusterName, type Likeness, makeHost, placeOf } from './make-host.ts'
import { Network, type NetworkFaults } from './network.ts'
import type { Island, Observed, Violation } from './observed.ts'
import { Operator } from './operator.ts'
import { type Phase, PhaseInProgress, sum, type Work } from './phase.ts'
import { keyText } from './route-table.ts'
import { type Mark, type Sample, sampleOf } from './sampling.ts'
import type { Endpoint } from './traffic.ts'
import { exchange, traffic } from './traffic.ts'
import { hostBehind } from './underlay.ts'
import { World } from './world.ts'

export interface SwarmOptions {
  readonly world: World
  readonly nodes: number
  readonly faults: NetworkFaults
  readonly pool: Pool
  /** Indexes of the hosts that are everybody's seeds. */
  readonly seeds: readonly number[]
  readonly timing?: Partial<CoreTiming>
  /** Nodes need certificates. */
  readonly isSigned?: boolean
  /** Interval between samples for a report. Undefined for none. */
  readonly sampleMs?: Millis
}

export interface Sizes {
  readonly known: number
  readonly tombstones: number
  readonly fences: number
  /** Size of the stored entries. */
  readonly bytes: number
}

/** Ends a scenario, because later results would be meaningless. */
export class NotSettled extends Error {}

const pollMs = 100
const answerMsMax = 10_000
/** Time for pending gossip to end after the last kernel is complete. */
const drainMs = 10_000
const quietMs = 60_000
/** Interval between checks of permanent conditions. */
const lookMs = 500

export class Swarm implements Watcher {
  readonly world: World
  readonly network: Network
  readonly hosts: Host[]
  readonly phases: Phase[] = []
  readonly violations: Violation[] = []
  readonly remarks: string[] = []
  /** One sample per `sampleMs`, if set. */
  readonly samples: Sample[] = []
  /** Actions with their times. */
  readonly marks: Mark[] = []
  /** Set if the underlay keeps paths from their best candidate, so that agents go on writing test routes. */
  isRough = false
  /** Set if so many paths stay degraded that one retry a minute need not reach those that could be better. */
  acceptsDetours = false
  /** Runs whenever a port has acted on a host's kernel. */
  checkKernel: (host: Host) => Violation[] = () => []
  onNote: (note: Note) => void = () => undefined
  readonly #make: (index: number, likeness?: Likeness) => Host
  readonly #planted = new Map<Host, Map<string, KernelRoute>>()
  readonly #inSync = new Set<Host>()
  /** Hosts whose agents must be running. */
  readonly #wanted = new Set<Host>()
  #laggard: NodeId | undefined
  readonly #operator: Operator | undefined
  readonly #ledgers = new Ledgers((certificate) => this.#operator?.isRevoked(certificate) === true)
  readonly #versions = new Versions()
  readonly #authenticity = new Authenticity()
  readonly #allocations = new Allocations()
  /** All nodes that ever existed. */
  readonly #nodes = new Set<NodeId>()
  readonly #insiders: Insider[] = []
  /** For processes that have not published anything yet. */
  readonly #bootedWith = new Map<Host, Entry>()
  readonly #options: SwarmOptions
  /** The hosts whose traffic must not be interrupted. */
  readonly #flowing = new Map<Host, Endpoint>()
  readonly #places = new Map<string, Host>()
  readonly #hostAt = ({ text }: Address): Host | undefined => this.#places.get(text)
  #published = 0
  #moves = 0
  #phase: PhaseInProgress

  constructor(options: SwarmOptions) {
    this.world = options.world
    this.#options = options
    this.network = new Network(options.world, options.faults)
    if (options.isSigned) this.#operator = new Operator(clusterName, options.world.random.bytes(32))
    const operator = this.#operator
    const around = {
      ...{ timing: {}, ...options, network: this.network, watcher: this, operator },
      hostAt: this.#hostAt,
      allHosts: () => this.hosts,
    }
    this.#make = (index, likeness) => {
      const host = makeHost(index, around, likeness)
      this.#planted.set(host, new Map())
      this.#locate(host)
      this.#nodes.add(host.config.self)
      return host
    }
    this.hosts = Array.from({ length: options.nodes }, (_, index) => this.#make(index))
    this.#phase = this.#newPhase()
    if (options.sampleMs !== undefined) this.#sampleEvery(options.sampleMs)
  }

  /** Returns a swarm of new hosts with the same settings, in a world of its own. */
  twin(): Swarm {
    const { sampleMs: _, ...options } = this.#options
    return new Swarm({ ...options, world: new World(this.world.random.below(2 ** 31)) })
  }

  mark(what: string): void {
    this.marks.push({ atMs: this.world.now, what })
  }

  #sampleEvery(everyMs: Millis): void {
    const sample = sampleOf(this.running, this.#islands(), this.#work())
    this.samples.push({ atMs: this.world.now, ...sample })
    this.world.after(everyMs, () => this.#sampleEvery(everyMs))
  }

  host(index: number): Host {
    const host = this.hosts[index]
    invariant(host !== undefined, 'a scenario names hosts that exist')
    return host
  }

  get running(): Host[] {
    return this.hosts.filter((host) => host.isRunning)
  }

  /** Starts hosts at random times within `spreadMs`. */
  start(hosts: readonly Host[], spreadMs: Millis): void {
    for (const host of hosts) {
      this.#wanted.add(host)
      this.world.after(this.world.random.between(0, spreadMs), () => this.#boot(host))
    }
  }

  /** Like kill -9. */
  crash(host: Host): void {
    this.mark(`crash ${host.name}`)
    this.#wanted.delete(host)
    host.crash()
  }

  /** The host becomes unreachable, and nobody is informed. */
  powerOff(host: Host): void {
    this.mark(`power off ${host.name}`)
    this.network.power(host.config.self, false)
    this.crash(host)
  }

  powerOn(host: Host): void {
    this.mark(`power on ${host.name}`)
    this.network.power(host.config.self, true)
    this.start([host], 0)
  }

  /** Replaces the host by another one with the same addresses but without its state. */
  setUpAnew(host: Host): Host {
    this.mark(`${host.name} set up anew`)
    const index = this.hosts.indexOf(host)
    this.crash(host)
    this.#allocations.grants.forget(host)
    const anew = this.#make(index, { place: host.place, beside: host })
    this.hosts[index] = anew
    this.#loseDisk(host)
    this.start([anew], 0)
    return anew
  }

  /**
   * True if another host has stored its latest record. Otherwise all may forget it when the host's own state is lost.
   */
  isHeard(host: Host): boolean {
    const hash = ownEntry(host)?.hash
    return this.hosts.some(
      (other) =>
        other !== host && other.store.load().known.some(({ entry }) => entry.hash === hash),
    )
  }

  /** Replaces a host that has left for good. */
  replace(host: Host): Host {
    const index = this.hosts.indexOf(host)
    const fresh = this.#make(index)
    this.hosts[index] = fresh
    return fresh
  }

  /** Starts another host with a copy of this one's disk. The copy does not have to keep running. */
  copy(host: Host): Host {
    this.#moves += 1
    const index = this.hosts.length + this.#moves
    const twin = this.#make(index, { place: placeOf(index + 4_096), keys: host.keys, beside: host })
    const { publicAddress: _, ...location } = host.location
    twin.location = location
    twin.store.copy(host.store.load())
    this.#versions.exempt(host.config.self)
    this.#boot(twin)
    return twin
  }

  /** Restores an older copy of the state on a stopped host, which may then use a version again. */
  restore(host: Host, copy: Snapshot): void {
    host.store.copy(copy)
    this.#versions.exempt(host.config.self)
  }

  endCopy(copy: Host): void {
    if (copy.isRunning) this.crash(copy)
    this.#loseDisk(copy)
  }

  /** The host's last records may have reached no other disk, so the checkers must not expect them. */
  #loseDisk({ config: { self } }: Host): void {
    const left = this.hosts.flatMap(storedBy).filter(({ body }) => body.origin === self)
    for (const [, ledger] of this.#ledgers.all()) ledger.rewrite(self, left)
  }

  /** Returns how much a host knows and stores. */
  sizeOf(host: Host): Sizes {
    const view = host.agent?.view()
    return {
      known: view?.nodes.length ?? 0,
      tombstones: view?.tombstones ?? 0,
      fences: view?.fences ?? 0,
      bytes: sum(storedBy(host), ({ envelope }) => envelope.length),
    }
  }

  /** Printed with the final results. */
  remark(text: string): void {
    this.remarks.push(text)
  }

  /** True if nodes need certificates. */
  get isSigned(): boolean {
    return this.#operator !== undefined
  }

  /** Revokes a host's certificate and informs all other running hosts. */
  revoke(host: Host): void {
    const others = this.running.filter((other) => other !== host)
    if (!this.#operator || others.length === 0) return
    this.mark(`revoke ${host.name}`)
    const papers = [this.#operator.revoke(host.config.self)]
    for (const other of others) other.command({ type: 'install', papers })
    this.#admissionChanged()
  }

  /** Signs a new certificate. `pinned`: the host's subnets. */
  certify(host: Host, pinned: readonly Prefix[] = []): void {
    if (!this.#operator) return
    this.mark(`certify ${host.name}`)
    host.certify(this.#operator.certify(host.config.self, host.name, pinned))
    this.#admissionChanged()
  }

  #admissionChanged(): void {
    for (const [, ledger] of this.#ledgers.all()) ledger.admissionChanged()
  }

  /** Gives the host unused addresses on that LAN. */
  readdress(host: Host, lan = 0): void {
    this.mark(`${host.name} has other addresses`)
    this.#moves += 1
    // A host stays behind its NAT, where the other LANs do not extend.
    this.place(
      host,
      placeOf(this.hosts.length + 4_096 + this.#moves, host.location.outside ? 9 + lan : lan),
    )
  }

  place(host: Host, place: readonly Address[]): void {
    host.readdress(place)
    this.#locate(host)
  }

  /** Takes the host to another site. Without `place` it gets unused addresses there. */
  relocate(host: Host, location: Location, place?: readonly Address[]): void {
    host.location = location
    if (place) this.place(host, place)
    else this.readdress(host)
  }

  /** Gives the host a second interface, or takes it away. */
  connectPrivately(host: Host, address: Address | undefined): void {
    host.privateAddress = address
    if (address) this.#places.set(address.text, host)
  }

  #locate(host: Host): void {
    for (const { text } of host.place) this.#places.set(text, host)
  }

  /** Runs until the host's agent has left and ended. */
  leave(host: Host): void {
    this.#wanted.delete(host)
    host.command({ type: 'leave' })
    this.world.runUntil(() => !host.isRunning, { withinMs: answerMsMax, everyMs: 10 })
    this.expect(host.exitCode === 0, `the leaver ended with ${host.exitCode}`, host.name)
  }

  /** Runs until the command is answered. */
  command(host: Host, command: Command): void {
    this.#await(host, host.command(command), command.type)
  }

  #await(host: Host, id: number, what: string): void {
    this.world.runUntil(() => host.replyTo(id) !== undefined, {
      withinMs: answerMsMax,
      everyMs: 10,
    })
    const result = host.replyTo(id)
    this.expect(result?.ok === true, result?.message ?? `${what}: no answer`, host.name)
  }

  /** Grants addresses to `containers` new containers. */
  allocate(host: Host, containers: number): void {
    for (let count = 0; count < containers; count += 1) {
      this.#await(host, this.#allocations.ask(host), 'allocate')
    }
  }

  /** Grants a specific address to a new container. */
  allocateAt(host: Host, address: Address): void {
    this.#await(host, this.#allocations.ask(host, [address]), 'allocate')
  }

  /** Requests a few addresses without waiting for the answers. */
  tryAllocate(host: Host): void {
    for (let count = 0; count < 3 && host.isRunning; count += 1) this.#allocations.ask(host)
  }

  /** Ends one container without waiting for the answer. */
  tryRelease(host: Host): void {
    const { attachment } = leasesOf(host)[0] ?? {}
    if (!attachment || !host.isRunning) return
    this.#allocations.grants.mayBeReleased(host, attachment.id)
    host.command({ type: 'release', attachment, address: undefined })
  }

  /** Ends the containers with these leases. */
  release(host: Host, leases: readonly Lease[]): void {
    for (const { attachment } of leases) {
      this.#allocations.grants.mayBeReleased(host, attachment.id)
      this.command(host, { type: 'release', attachment, address: undefined })
    }
  }

  /** Called while no agent is running. What is on no disk is lost. */
  forgetUnstored(): void {
    this.#ledgers.reduce((group) =>
      this.#hostsIn(group, this.hosts)
        .flatMap(storedBy)
        .filter(({ body }) => this.#nodes.has(body.origin)),
    )
  }

  partition(groups: readonly (readonly Host[])[]): void {
    this.mark('partition')
    const groupOf = new Map(
      groups.flatMap((hosts, group) => hosts.map((host) => [host.config.self, group] as const)),
    )
    this.#ledgers.part(groups.length)
    this.network.partition(groupOf)
    this.world.trace.add(`${this.world.now} partition ${groups.map((g) => g.length).join(' ')}`)
  }

  heal(): void {
    this.mark('heal')
    this.#ledgers.join()
    this.network.heal()
    this.world.trace.add(`${this.world.now} heal`)
  }

  /** Adds an alien route, which replaces any with the same key. */
  plant(host: Host, route: Omit<KernelRoute, 'owned'>): void {
    const alien = { ...route, owned: false }
    this.#planted.get(host)?.set(keyText(route), alien)
    host.kernel.putRoute(alien)
  }

  unplant(host: Host, route: Omit<KernelRoute, 'owned'>): void {
    this.#planted.get(host)?.delete(keyText(route))
    host.kernel.removeRoute(route)
  }

  /** Runs until all checks succeed. At the time limit it reports the violations and ends the scenario. */
  settle(name: string, withinMs: Millis = 90_000): void {
    const isSettled = this.world.runUntil(() => this.#isSettled(), {
      withinMs,
      everyMs: pollMs,
    })
    if (!isSettled) {
      for (const found of this.#discontent()) {
        this.violations.push({ ...found, what: `${found.what} (${name}, after ${withinMs} ms)` })
      }
      throw new NotSettled(name)
    }
    const end = { hosts: this.running.length, work: this.#work() }
    this.phases.push(this.#phase.end(name, end, this.world.now))
    this.mark(`settled: ${name}`)
    this.#phase = this.#newPhase()
  }

  /** Runs on, and starts a new phase for the measurements. */
  rest(forMs: Millis): void {
    this.world.runFor(forMs)
    this.#phase = this.#newPhase()
  }

  /** Runs for a minute in which nothing may be written or gossiped. */
  stayQuiet(name: string): void {
    this.world.runFor(drainMs)
    const before = this.#activity()
    this.world.runFor(quietMs)
    this.violations.push(...fewConnections(this.running.map((host) => this.#observe(host))))
    this.violations.push(...quiet(name, before, this.#activity()), ...this.#discontent())
    this.violations.push(...this.#untruths())
    this.#phase = this.#newPhase()
  }

  /** Checks after every call of a port during `play` that all containers still reach one another. */
  keepTraffic(play: () => void): void {
    for (const host of this.hosts) {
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

  /** Adds a member that is not an agent. */
  insider(): Insider {
    const addresses = this.hosts.flatMap((host) => host.addresses.slice(0, 1))
    const insider = new Insider(this.world, this.network, { pool: this.#options.pool, addresses })
    this.#insiders.push(insider)
    return insider
  }

  /** Runs on. At every check the running hosts must still have their present subnets. */
  endure(name: string, forMs: Millis): void {
    const held = new Map<NodeId, Prefix>()
    for (const host of this.running) {
      const [claim] = ownRecord(host)?.claims ?? []
      if (claim) held.set(host.config.self, claim.prefix)
    }
    const end = this.world.now + forMs
    while (this.world.now < end) {
      this.world.runFor(lookMs)
      const hosts = this.running.map((host) => this.#observe(host))
      const islands = this.#islands()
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

  /** Returns the host's latest published record. */
  wordOf(host: Host): Entry<NodeRecord> | undefined {
    return ownEntry(host)
  }

  expect(condition: boolean, what: string, host = 'all'): void {
    if (!condition) this.violations.push({ checker: 'scenario', host, what })
  }

  /** Returns the host's confirmed subnet as text. */
  subnetOf(host: Host): string | undefined {
    return ownRecord(host)?.claims.find(({ state }) => state === 'confirmed')?.prefix.text
  }

  /** If all nodes agree, each host must say so. */
  #untruths(): Violation[] {
    return this.running
      .filter(({ agent }) => agent?.view().convergence.digestsEqual === false)
      .map(({ name }) => ({ checker: 'truth', host: name, what: 'it does not say that it agrees' }))
  }

  // Callbacks of the hosts

  wrote(host: Host, entry: Entry): void {
    this.#authenticity.wrote(entry)
    // In a large cluster, news that is not urgent spreads only by comparisons.
    if (this.hosts.length > fullMeshMax) this.#ledgerOf(host).write(entry)
  }

  published(host: Host, entry: Entry): void {
    const ledger = this.#ledgerOf(host)
    const before = this.#durablyBefore(host, entry) ?? ledger.get(entry.body.origin)
    this.#published += 1
    this.violations.push(...this.#versions.published(host, entry))
    // A host and its copy confirm claims independently.
    if (entry.body.origin === host.config.self && !this.#versions.isExempt(host.config.self)) {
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
    for (const effect of effects) {
      if (effect.type === 'note' && effect.note.code === 'in-sync') this.#inSync.add(host)
      if (effect.type !== 'apply-routes') continue
      this.violations.push(...inSyncGate(host, this.#inSync.has(host), effect.changes))
    }
  }

  called(host: Host, port: PortName): void {
    const endpoint = this.#flowing.get(host)
    const cut = endpoint ? traffic(endpoint, this.#flowing.values()) : []
    cut.push(...this.checkKernel(host))
    this.violations.push(...cut)
    if (cut.length > 0) throw new NotSettled('traffic')
    if (port !== 'routes') return
    this.#phase.applied(this.world.now)
    this.violations.push(...aliensUntouched([this.#observe(host)]))
  }

  replied(host: Host, id: number, result: CommandResult): void {
    this.violations.push(...this.#allocations.replied(host, id, result))
  }

  noted(_host: Host, note: Note): void {
    this.#phase.noted(note, this.world.now)
    this.onNote(note)
  }

  /** Returns the last stored record. One that was only gossiped while it was being written may be lost. */
  #durablyBefore(host: Host, { body }: Entry): Entry | undefined {
    if (body.origin !== host.config.self) return undefined
    const stored = this.#bootedWith.get(host)
    const isFirst = stored && body.version.incarnation > stored.body.version.incarnation
    this.#bootedWith.delete(host)
    return isFirst ? stored : undefined
  }

  #boot(host: Host): void {
    // Two overlapping faults may both try to restart it.
    if (host.isRunning) return
    this.#inSync.delete(host)
    // Hosts without a ledger would be on no island, and so count as settled.
    this.#ledgerOf(host)
    const { entry } = host.store.load().own
    if (entry) this.#bootedWith.set(host, entry)
    const containers = leasesOf(host).map((lease) => lease.address)
    host.kernel.attach(host.config.bridge, containers)
    host.start()
  }

  /** Like `discontent`, but stops at the first violation, because it is called often and usually finds one. */
  #isSettled(): boolean {
    if ([...this.#wanted].some((host) => !host.isRunning)) return false
    for (const island of this.#islands()) {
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
    const idle = [...this.#wanted].filter((host) => !host.isRunning)
    return [
      ...idle.map(({ name }) => ({ checker: 'running', host: name, what: 'no agent runs' })),
      ...aliensUntouched(this.running.map((host) => this.#observe(host))),
      ...this.#allocations.grants.kept(this.running.map((host) => this.#observe(host))),
      ...this.#islands().flatMap((island) =>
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

  #islands(): Island[] {
    return [...this.#ledgers.all()].flatMap(([group, ledger]) => {
      const hosts = this.#hostsIn(group, this.running)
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
            this.network.isGone(origin, group) &&
            // Only its neighbours can tell that a hidden host is gone.
            !(recordIn(ledger.get(origin))?.nat && isOnlyMissed(hosts[0], origin)),
          isStrange: ({ text }: Prefix) => this.#insiders.some(({ wanted }) => wanted.has(text)),
        },
      ]
    })
  }

  #observe(host: Host): Observed {
    return {
      name: host.name,
      id: host.config.self,
      config: host.config,
      own: ownRecord(host),
      routes: host.kernel.routes.filter(
        (route) => !(this.isRough && route.owned && isTestRoute(route)),
      ),
      conditionsAt: (at) => this.#hostAt(at)?.kernel.conditions,
      ...(this.acceptsDetours && { isDetour: (route) => this.#carries(host, route) }),
      ...(host.encryption && { behindWireguard: (to) => this.#behindWireguard(host, to) }),
      uplink: uplinkIndex,
      tunnel: host.kernel.linkIndex('starling-x') ?? 0,
      bridge: host.kernel.linkIndex(host.config.bridge),
      leases: leasesOf(host),
      planted: [...(this.#planted.get(host)?.values() ?? [])],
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
    return this.hosts.find((other) => other.kernel === kernel)?.config.self
  }

  /** True if packets of full size pass between the host and the one that the route leads to. */
  #carries(host: Host, { target }: KernelRoute): boolean {
    const far = hostBehind(target)
    const [a, b] = [host, far && this.#hostAt(far)].map((end) => {
      const subnet = end && ownRecord(end)?.claims[0]?.prefix
      return subnet && { kernel: end.kernel, address: address(subnet.family, subnet.last - 1n) }
    })
    return a !== undefined && b !== undefined && exchange(a, b)
  }

  #activity(): Activity {
    const { kernelWrites, gossipMessages } = this.#work()
    return {
      kernelWrites: this.acceptsDetours ? 0 : kernelWrites,
      published: this.#published,
      gossip: gossipMessages,
    }
  }

  #newPhase(): PhaseInProgress {
    return new PhaseInProgress(this.#work(), this.world.now)
  }

  #work(): Work {
    const traffic = [...this.network.traffic.values()]
    return {
      gossipMessages: sum(traffic, (of) => of.gossipMessages),
      syncMessages: sum(traffic, (of) => of.syncMessages),
      bytes: sum(traffic, ({ bytes }) => bytes),
      probes: sum(traffic, ({ probes }) => probes),
      kernelWrites: sum(
        this.hosts,
        ({ kernel }) => kernel.writes - (this.isRough ? kernel.testWrites : 0),
      ),
    }
  }

  #ledgerOf(host: Host): Ledger {
    return this.#ledgers.of(this.network.groupOf(host.config.self))
  }

  #hostsIn(group: number, hosts: readonly Host[]): Host[] {
    return hosts.filter((host) => this.network.groupOf(host.config.self) === group)
  }
}

/** A hidden node stays `suspect` if only one of the open nodes is left to miss it. */
function isOnlyMissed(viewer: Host | undefined, node: NodeId): boolean {
  const seen = viewer?.agent?.view().nodes.find(({ record }) => record.origin === node)
  return seen?.liveness === 'agent-down' || seen?.liveness === 'suspect'
}

function ownEntry(host: Host): Entry<NodeRecord> | undefined {
  const { entry } = host.store.load().own
  return entry && isRecord(entry) ? entry : undefined
}

const ownRecord = (host: Host): NodeRecord | undefined => ownEntry(host)?.body

/** Returns everything on a host's disk. */
function storedBy({ store }: Host): Entry[] {
  const { known, own } = store.load()
  return [...known.map(({ entry }) => entry), ...(own.entry ? [own.entry] : [])]
}

export function leasesOf(host: Host): readonly Lease[] {
  const { leases } = host.store.load()
  return typeof leases === 'string' ? [] : leases.leases
}
