/** Supervises a simulated cluster: records what the nodes publish, runs the checkers, and measures each phase. */

import type { CommandResult, Effect } from '../../src/core/effect.ts'
import type { Address } from '../../src/core/ip/address.ts'
import { address, addressBits } from '../../src/core/ip/address.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { LogNote } from '../../src/core/note.ts'
import { fullMeshNodeLimit } from '../../src/core/records/peers.ts'
import {
  type NodeId,
  recordUnlessTombstone,
  type SignedEntry,
} from '../../src/core/records/record.ts'
import { invariant } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import { SimulatedLeaseRequests } from './allocations.ts'
import {
  type ActivityCounters,
  checkClaimLossIsJustified,
  checkClaimsDoNotOverlap,
  checkConnectionLimit,
  checkEveryNodeHasClaim,
  checkForeignRoutesUnchanged,
  checkNoActivity,
  checkNodesAgree,
  checkNoRouteRemovedBeforeSync,
  checkRouteConvergence,
  checkSubnetsUnchanged,
  checkWireguardDeliversToRightHost,
  RecordAuthenticityChecker,
  RecordVersionUniquenessChecker,
} from './checkers.ts'
import { ExpectedRoutes } from './expectation.ts'
import { MessageFloodDetector } from './floods.ts'
import type { HostObserver, SimulatedHost } from './host.ts'
import type { AdapterCallKind } from './host-ports.ts'
import type { CompromisedMember } from './insider.ts'
import { isTemporaryProbeRoute, uplinkIfindex } from './kernel.ts'
import { checkContainerNames, checkContainersReachable } from './lease-checkers.ts'
import type { LogOfPublishedEntries } from './ledger.ts'
import { EntryLogsByNetworkPartition } from './ledgers.ts'
import type { SimulatedNetwork } from './network.ts'
import type { GroupOfConnectedHosts, HostSnapshot, Violation } from './observed.ts'
import type { SimulatedOperator } from './operator.ts'
import { type MessageAndWriteCounts, type PhaseMeasurements, PhaseRecorder, sum } from './phase.ts'
import { leasesOf, loadOwnRecord } from './stored.ts'
import type { TrafficEndpoint } from './traffic.ts'
import { canExchangePackets, checkContainerConnectivity } from './traffic.ts'
import { remoteHostAddressOf } from './underlay.ts'
import type { SimulatedWorld } from './world.ts'

/** Thrown to abort a scenario after a violation, because later results would be meaningless. */
export class ScenarioAborted extends Error {}

const pollMs = 100
/** How long to let pending gossip drain after the last kernel has converged. */
const drainMs = 10_000
const quietMs = 60_000
/** The time within which a node must learn whether its peers have the same state digest. */
const agreementMs = 3_000
/** How often `endure` pauses the simulation to check invariants, such as that every host keeps its subnet. */
const checkMs = 500

export interface InvariantMonitorDeps {
  readonly world: SimulatedWorld
  readonly network: SimulatedNetwork
  readonly hosts: readonly SimulatedHost[]
  readonly running: readonly SimulatedHost[]
  readonly isRough: boolean
  readonly acceptsDetours: boolean
  checkKernel(host: SimulatedHost): Violation[]
  onNote(note: LogNote): void
  hostAt(address: Address): SimulatedHost | undefined
  mark(what: string): void
}

export class InvariantMonitor implements HostObserver {
  readonly violations: Violation[] = []
  readonly planted = new Map<SimulatedHost, Map<string, KernelRoute>>()
  readonly #inSync = new Set<SimulatedHost>()
  /** Hosts whose agents must be running. */
  readonly wanted = new Set<SimulatedHost>()
  #laggard: NodeId | undefined
  /** The nodes that the operator has locked out of the cluster. */
  readonly disowned = new Set<NodeId>()
  readonly ledgers = new EntryLogsByNetworkPartition(
    ({ origin, certificate }) =>
      this.disowned.has(origin) || this.#operator?.isRevoked(certificate) === true,
  )
  readonly versions = new RecordVersionUniquenessChecker()
  readonly #authenticity = new RecordAuthenticityChecker()
  readonly #floods = new MessageFloodDetector()
  readonly allocations = new SimulatedLeaseRequests()
  readonly insiders: CompromisedMember[] = []
  /**
   * The node record that each host had stored for itself when its agent started. A host's entry is deleted when the
   * agent first publishes.
   */
  readonly #bootedWith = new Map<SimulatedHost, SignedEntry>()
  /** The hosts whose traffic must not be interrupted. */
  readonly #flowing = new Map<SimulatedHost, TrafficEndpoint>()
  #published = 0
  readonly phases: PhaseMeasurements[] = []
  readonly #swarm: InvariantMonitorDeps
  readonly #operator: SimulatedOperator | undefined
  #phase: PhaseRecorder

  constructor(swarm: InvariantMonitorDeps, operator: SimulatedOperator | undefined) {
    this.#swarm = swarm
    this.#operator = operator
    this.#phase = this.#newPhase()
  }

  /**
   * Called just before a host's agent starts. Marks the host as not yet in sync, and remembers its stored record for
   * later checks.
   */
  booting(host: SimulatedHost): void {
    this.#inSync.delete(host)
    // Create the ledger of published records for the host's partition, if it is missing. Otherwise the checks would
    // skip that partition, and the host would wrongly count as converged.
    this.#ledgerOf(host)
    const { entry } = host.store.load().own
    if (entry) this.#bootedWith.set(host, entry)
  }

  /** Runs the simulation until all checks pass. On timeout, records the violations and aborts the scenario. */
  settle(name: string, withinMs: Millis = 90_000): void {
    const isSettled = this.#swarm.world.runUntil(() => this.#isSettled(), {
      withinMs,
      everyMs: pollMs,
    })
    if (!isSettled) {
      for (const found of this.#findViolations()) {
        this.violations.push({ ...found, what: `${found.what} (${name}, after ${withinMs} ms)` })
      }
      throw new ScenarioAborted(name)
    }
    const end = { hosts: this.#swarm.running.length, work: this.work() }
    this.phases.push(this.#phase.end(name, end, this.#swarm.world.now))
    this.#swarm.mark(`settled: ${name}`)
    this.#phase = this.#newPhase()
  }

  /** Runs the simulation for `forMs`, then starts a new measurement phase. */
  rest(forMs: Millis): void {
    this.#swarm.world.runFor(forMs)
    this.#phase = this.#newPhase()
  }

  /** Runs the simulation for a minute and checks that no routes are written and nothing is gossiped. */
  stayQuiet(name: string): void {
    this.#swarm.world.runFor(drainMs)
    const before = this.#activity()
    this.#swarm.world.runFor(quietMs)
    this.violations.push(
      ...checkConnectionLimit(this.#swarm.running.map((host) => this.#observe(host))),
    )
    this.violations.push(
      ...checkNoActivity(name, before, this.#activity()),
      ...this.#findViolations(),
    )
    this.violations.push(...this.#checkReportedConvergence())
    this.#phase = this.#newPhase()
  }

  /** Runs the callback. After each kernel call by any agent, checks that all containers can still reach one another. */
  keepTraffic(play: () => void): void {
    for (const host of this.#swarm.hosts) {
      const { name, kernel, wireguard } = host
      for (const { prefix: subnet } of loadOwnRecord(host)?.claims ?? []) {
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

  /** Runs the simulation for `forMs`, and checks repeatedly that every running host keeps its current subnet. */
  endure(name: string, forMs: Millis): void {
    const held = new Map<NodeId, Prefix>()
    for (const host of this.#swarm.running) {
      const [claim] = loadOwnRecord(host)?.claims ?? []
      if (claim) held.set(host.config.self, claim.prefix)
    }
    const end = this.#swarm.world.now + forMs
    while (this.#swarm.world.now < end) {
      this.#swarm.world.runFor(checkMs)
      const hosts = this.#swarm.running.map((host) => this.#observe(host))
      const islands = this.islands()
      const found = [
        ...checkSubnetsUnchanged(hosts, held),
        ...islands.flatMap((island) => checkContainersReachable(island)),
        ...this.#authenticity.violations(hosts),
      ]
      for (const each of found) this.violations.push({ ...each, what: `${each.what} (${name})` })
      if (found.length > 0) throw new ScenarioAborted(name)
    }
    this.#phase = this.#newPhase()
  }

  /**
   * Checks that every host reports that the cluster has converged. Waits briefly, because a host that has just gained a
   * peer has not yet compared digests with it.
   */
  #checkReportedConvergence(): Violation[] {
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

  wrote(host: SimulatedHost, entry: SignedEntry): void {
    this.#authenticity.wrote(entry)
    // In a large cluster, log the entry as soon as the host writes it. Large clusters do not gossip non-urgent
    // updates, so the `published` method below would never see them.
    if (this.#swarm.hosts.length > fullMeshNodeLimit) this.#ledgerOf(host).write(entry)
  }

  published(host: SimulatedHost, entry: SignedEntry): void {
    const ledger = this.#ledgerOf(host)
    const before = this.#durablyBefore(host, entry) ?? ledger.get(entry.body.origin)
    this.#published += 1
    this.violations.push(...this.versions.published(host, entry))
    // Check that the node lost no subnet without a valid reason. Skip nodes whose identity was cloned, because the
    // original and the clone confirm subnet claims independently.
    if (entry.body.origin === host.config.self && !this.versions.isExempt(host.config.self)) {
      this.violations.push(
        ...checkClaimLossIsJustified(host, { before, after: entry }, ledger.past, {
          fenceOf: (prefix) => ledger.fenceOf(prefix),
          support: (owned) => ledger.support(owned),
          mayMove: (prefix) => this.#operator?.mayMove(host.config.self, prefix) === true,
        }),
      )
    }
    ledger.write(entry)
  }

  decided(host: SimulatedHost, effects: readonly Effect[]): void {
    const { hosts, world } = this.#swarm
    const floods = this.#floods.check(host, effects, { hosts: hosts.length, now: world.now })
    this.violations.push(...floods)
    if (floods.length > 0) throw new ScenarioAborted('flood')
    for (const effect of effects) {
      if (effect.type === 'note' && effect.note.code === 'in-sync') this.#inSync.add(host)
      if (effect.type !== 'apply-routes') continue
      this.violations.push(
        ...checkNoRouteRemovedBeforeSync(host, this.#inSync.has(host), effect.changes),
      )
    }
  }

  called(host: SimulatedHost, port: AdapterCallKind): void {
    const endpoint = this.#flowing.get(host)
    const cut = endpoint ? checkContainerConnectivity(endpoint, this.#flowing.values()) : []
    cut.push(...this.#swarm.checkKernel(host))
    this.violations.push(...cut)
    if (cut.length > 0) throw new ScenarioAborted('traffic')
    if (port !== 'routes') return
    this.#phase.applied(this.#swarm.world.now)
    this.violations.push(...checkForeignRoutesUnchanged([this.#observe(host)]))
  }

  replied(host: SimulatedHost, id: number, result: CommandResult): void {
    this.violations.push(...this.allocations.replied(host, id, result))
  }

  noted(_host: SimulatedHost, note: LogNote): void {
    this.#phase.noted(note, this.#swarm.world.now)
    this.#swarm.onNote(note)
  }

  /**
   * For an agent's first publication after a restart, returns the record that it had on disk. Checks compare against
   * that record, because anything newer was lost in the crash.
   */
  #durablyBefore(host: SimulatedHost, { body }: SignedEntry): SignedEntry | undefined {
    if (body.origin !== host.config.self) return undefined
    const stored = this.#bootedWith.get(host)
    const isFirst = stored && body.version.incarnation > stored.body.version.incarnation
    this.#bootedWith.delete(host)
    return isFirst ? stored : undefined
  }

  /**
   * True if all checks pass. Unlike `#findViolations` it stops at the first violation, because it is called often and
   * usually finds one.
   */
  #isSettled(): boolean {
    if ([...this.wanted].some((host) => !host.isRunning)) return false
    for (const island of this.islands()) {
      if (new Set(island.hosts.map((host) => host.view().root)).size > 1) return false
      if (checkEveryNodeHasClaim(island).length > 0) return false
      const expectation = new ExpectedRoutes(island)
      // Start with the host that failed the previous check, because it is the most likely to fail again.
      for (const host of island.hosts.toSorted((a) => (a.id === this.#laggard ? -1 : 0))) {
        if (expectation.isMet(host)) continue
        if (checkRouteConvergence({ ...island, hosts: [host] }).length === 0) continue
        this.#laggard = host.id
        return false
      }
    }
    return this.#findViolations().length === 0
  }

  #findViolations(): Violation[] {
    const idle = [...this.wanted].filter((host) => !host.isRunning)
    return [
      ...idle.map(({ name }) => ({ checker: 'running', host: name, what: 'no agent runs' })),
      ...checkForeignRoutesUnchanged(this.#swarm.running.map((host) => this.#observe(host))),
      ...this.allocations.grants.kept(this.#swarm.running.map((host) => this.#observe(host))),
      ...this.islands().flatMap((island) =>
        [
          checkEveryNodeHasClaim,
          checkClaimsDoNotOverlap,
          checkRouteConvergence,
          checkNodesAgree,
          checkContainersReachable,
          checkContainerNames,
          checkWireguardDeliversToRightHost,
        ].flatMap((check) => check(island)),
      ),
    ]
  }

  islands(): GroupOfConnectedHosts[] {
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
            // Only hosts on the same private network can confirm that a host behind NAT is down. So do not count a
            // host behind NAT as gone while the cluster sees it as merely unresponsive.
            !(recordUnlessTombstone(ledger.get(origin))?.nat && isOnlyMissed(hosts[0], origin)),
          isStrange: ({ text }: Prefix) => this.insiders.some(({ wanted }) => wanted.has(text)),
        },
      ]
    })
  }

  #observe(host: SimulatedHost): HostSnapshot {
    const isOfTest = (route: KernelRoute): boolean =>
      host.config.pools.some(
        ({ prefix: { family }, subnetLength }) =>
          family === route.prefix.family &&
          isTemporaryProbeRoute(route, 1n << BigInt(addressBits(family) - subnetLength)),
      )
    return {
      name: host.name,
      id: host.config.self,
      config: host.config,
      own: loadOwnRecord(host),
      routes: host.kernel.routes.filter(
        (route) =>
          !(route.owned && (isReserved(route) || (this.#swarm.isRough && isOfTest(route)))),
      ),
      conditionsAt: (at) => this.#swarm.hostAt(at)?.kernel.conditions,
      ...(this.#swarm.acceptsDetours && { isDetour: (route) => this.#carries(host, route) }),
      ...(host.encryption && { behindWireguard: (to) => this.#behindWireguard(host, to) }),
      uplink: uplinkIfindex,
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

  #behindWireguard(host: SimulatedHost, to: Address): NodeId | undefined {
    const subnet = loadOwnRecord(host)?.claims[0]?.prefix
    const kernel = subnet && host.wireguard.carry({ from: gatewayOf(subnet), to }, 'look')
    return this.#swarm.hosts.find((other) => other.kernel === kernel)?.config.self
  }

  /** True if full-size packets pass in both directions between this host and the route's destination host. */
  #carries(host: SimulatedHost, { target }: KernelRoute): boolean {
    const far = remoteHostAddressOf(target)
    const [a, b] = [host, far && this.#swarm.hostAt(far)].map((end) => {
      const subnet = end && loadOwnRecord(end)?.claims[0]?.prefix
      return subnet && { kernel: end.kernel, address: address(subnet.family, subnet.last - 1n) }
    })
    return a !== undefined && b !== undefined && canExchangePackets(a, b)
  }

  #activity(): ActivityCounters {
    const { kernelWrites, gossipMessages } = this.work()
    return {
      kernelWrites: this.#swarm.acceptsDetours ? 0 : kernelWrites,
      published: this.#published,
      gossip: gossipMessages,
    }
  }

  #newPhase(): PhaseRecorder {
    return new PhaseRecorder(this.work(), this.#swarm.world.now)
  }

  work(): MessageAndWriteCounts {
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

  #ledgerOf(host: SimulatedHost): LogOfPublishedEntries {
    return this.ledgers.of(this.#swarm.network.groupOf(host.config.self))
  }

  hostsIn(group: number, hosts: readonly SimulatedHost[]): SimulatedHost[] {
    return hosts.filter((host) => this.#swarm.network.groupOf(host.config.self) === group)
  }
}

/**
 * True if `viewer` considers `node` unresponsive, but has not declared the node's host down. A node behind NAT can
 * stay in that state if too few other nodes are left to report its failure.
 */
function isOnlyMissed(viewer: SimulatedHost | undefined, node: NodeId): boolean {
  const seen = viewer?.agent?.view().nodes.find(({ record }) => record.origin === node)
  return seen?.liveness === 'agent-down' || seen?.liveness === 'suspect'
}

/**
 * True for an on-link route to more than one address. Such a route is for a prefix that an optional feature has
 * reserved, and that feature's own tests check it.
 */
const isReserved = ({ prefix, target }: KernelRoute): boolean =>
  target.type === 'on-link' && prefix.first < prefix.last
