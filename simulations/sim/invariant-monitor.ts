/** Supervises a simulated cluster: records what the nodes publish, runs the checkers, and measures each phase. */

import type { Address } from '../../src/core/ip/address.ts'
import { address, addressBitLength } from '../../src/core/ip/address.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import { fullMeshNodeLimit } from '../../src/core/records/connected-peers.ts'
import {
  type NodeId,
  recordUnlessTombstone,
  type SignedEntry,
} from '../../src/core/records/record.ts'
import { invariant } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { CommandResult, Effect } from '../../src/core/vocabulary/effect.ts'
import type { LogNote } from '../../src/core/vocabulary/note.ts'
import type { SimulatedCertificateIssuer } from './certificate-issuer.ts'
import {
  type ActivityCounters,
  checkClaimsDoNotOverlap,
  checkClaimWasLostFairly,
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
import type { CompromisedMember } from './compromised-member.ts'
import { ExpectedRoutes } from './expected-routes.ts'
import type { AdapterCallKind } from './fake-kernel-adapters.ts'
import type { HostObserver, SimulatedHost } from './host.ts'
import { isTemporaryProbeRoute, uplinkIfindex } from './kernel.ts'
import { checkContainerNames, checkContainersReachable } from './lease-checkers.ts'
import { SimulatedLeaseRequests } from './lease-requests.ts'
import { MessageFloodDetector } from './message-flood-detector.ts'
import type { SimulatedNetwork } from './network.ts'
import type { GroupOfConnectedHosts, HostSnapshot, Violation } from './observed.ts'
import {
  type MessageAndWriteCounts,
  type PhaseMeasurements,
  ScenarioPhaseRecorder,
  sum,
} from './phase.ts'
import type { PublishedRecords } from './published-records.ts'
import { PublishedRecordsPerPartition } from './published-records-per-partition.ts'
import { loadOwnRecord, loadStoredLeases } from './stored.ts'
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
const digestAgreementMs = 3_000
/**
 * How often `expectStableSubnets` pauses the simulation to check invariants, such as that every host keeps its subnet.
 */
const checkIntervalMs = 500

export interface InvariantMonitorDeps {
  readonly world: SimulatedWorld
  readonly network: SimulatedNetwork
  readonly hosts: readonly SimulatedHost[]
  readonly running: readonly SimulatedHost[]
  readonly hasBlockedPaths: boolean
  readonly acceptsDetours: boolean
  checkKernel(host: SimulatedHost): Violation[]
  onNote(note: LogNote): void
  hostAt(address: Address): SimulatedHost | undefined
  addTimelineMark(what: string): void
}

export class InvariantMonitor implements HostObserver {
  readonly violations: Violation[] = []
  readonly alienRoutes = new Map<SimulatedHost, Map<string, KernelRoute>>()
  readonly #inSync = new Set<SimulatedHost>()
  /** Hosts whose agents must be running. */
  readonly expectedRunning = new Set<SimulatedHost>()
  #lastUnconvergedNode: NodeId | undefined
  /** The nodes that the operator has locked out of the cluster. */
  readonly lockedOutNodes = new Set<NodeId>()
  readonly entryLogs = new PublishedRecordsPerPartition(
    ({ origin, certificate }) =>
      this.lockedOutNodes.has(origin) || this.#operator?.isRevoked(certificate) === true,
  )
  readonly versionChecker = new RecordVersionUniquenessChecker()
  readonly #authenticity = new RecordAuthenticityChecker()
  readonly #floodDetector = new MessageFloodDetector()
  readonly allocations = new SimulatedLeaseRequests()
  readonly insiders: CompromisedMember[] = []
  /**
   * The node record that each host had stored for itself when its agent started. A host's entry is deleted when the
   * agent first publishes.
   */
  readonly #recordsAtStartup = new Map<SimulatedHost, SignedEntry>()
  /** The hosts whose traffic must not be interrupted. */
  readonly #trafficEndpoints = new Map<SimulatedHost, TrafficEndpoint>()
  #publishCount = 0
  readonly phases: PhaseMeasurements[] = []
  readonly #cluster: InvariantMonitorDeps
  readonly #operator: SimulatedCertificateIssuer | undefined
  #phase: ScenarioPhaseRecorder

  constructor(cluster: InvariantMonitorDeps, operator: SimulatedCertificateIssuer | undefined) {
    this.#cluster = cluster
    this.#operator = operator
    this.#phase = this.#newPhase()
  }

  /**
   * Called just before a host's agent starts. Marks the host as not yet in sync, and remembers its stored record for
   * later checks.
   */
  handleAgentStarting(host: SimulatedHost): void {
    this.#inSync.delete(host)
    // Create the entry log of the host's network partition if it is missing. The convergence checks skip a partition
    // that has no log.
    this.#entryLogOf(host)
    const { entry } = host.store.load().own
    if (entry) this.#recordsAtStartup.set(host, entry)
  }

  /** Runs the simulation until all checks pass. On timeout, records the violations and aborts the scenario. */
  settle(name: string, withinMs: Millis = 90_000): void {
    const isSettled = this.#cluster.world.runUntil(() => this.#isSettled(), {
      withinMs,
      everyMs: pollMs,
    })
    if (!isSettled) {
      for (const found of this.#findViolations()) {
        this.violations.push({
          ...found,
          message: `${found.message} (${name}, after ${withinMs} ms)`,
        })
      }
      throw new ScenarioAborted(name)
    }
    const end = { hosts: this.#cluster.running.length, counts: this.totalCounts() }
    this.phases.push(this.#phase.end(name, end, this.#cluster.world.now))
    this.#cluster.addTimelineMark(`settled: ${name}`)
    this.#phase = this.#newPhase()
  }

  /** Runs the simulation for `forMs`, then starts a new measurement phase. */
  runUnmeasured(forMs: Millis): void {
    this.#cluster.world.runFor(forMs)
    this.#phase = this.#newPhase()
  }

  /** Runs the simulation for a minute and checks that no routes are written and nothing is gossiped. */
  expectNoActivity(name: string): void {
    this.#cluster.world.runFor(drainMs)
    const before = this.#activity()
    this.#cluster.world.runFor(quietMs)
    this.violations.push(
      ...checkConnectionLimit(this.#cluster.running.map((host) => this.#snapshotOf(host))),
    )
    this.violations.push(
      ...checkNoActivity(name, before, this.#activity()),
      ...this.#findViolations(),
    )
    this.violations.push(...this.#checkReportedConvergence())
    this.#phase = this.#newPhase()
  }

  /** Runs the callback. After each kernel call by any agent, checks that all containers can still reach one another. */
  withTrafficChecks(action: () => void): void {
    for (const host of this.#cluster.hosts) {
      const { name, kernel, wireguard } = host
      for (const { prefix: subnet } of loadOwnRecord(host)?.claims ?? []) {
        this.#trafficEndpoints.set(host, {
          name,
          kernel,
          wireguard,
          subnet,
          address: address(subnet.family, subnet.last - 1n),
        })
      }
    }
    action()
    this.#trafficEndpoints.clear()
  }

  /** Runs the simulation for `forMs`, and checks repeatedly that every running host keeps its current subnet. */
  expectStableSubnets(name: string, forMs: Millis): void {
    const held = new Map<NodeId, Prefix>()
    for (const host of this.#cluster.running) {
      const [claim] = loadOwnRecord(host)?.claims ?? []
      if (claim) held.set(host.config.self, claim.prefix)
    }
    const end = this.#cluster.world.now + forMs
    while (this.#cluster.world.now < end) {
      this.#cluster.world.runFor(checkIntervalMs)
      const hosts = this.#cluster.running.map((host) => this.#snapshotOf(host))
      const islands = this.connectedGroups()
      const found = [
        ...checkSubnetsUnchanged(hosts, held),
        ...islands.flatMap((group) => checkContainersReachable(group)),
        ...this.#authenticity.violations(hosts),
      ]
      for (const each of found)
        this.violations.push({ ...each, message: `${each.message} (${name})` })
      if (found.length > 0) throw new ScenarioAborted(name)
    }
    this.#phase = this.#newPhase()
  }

  /**
   * Checks that every host reports that the cluster has converged. Waits briefly, because a host that has just gained a
   * peer has not yet compared digests with it.
   */
  #checkReportedConvergence(): Violation[] {
    let unconverged = this.#cluster.running
    const haveAgreed = () => {
      unconverged = unconverged.filter(
        ({ agent }) => agent?.view().convergence.digestsEqual === false,
      )
      return unconverged.length === 0
    }
    this.#cluster.world.runUntil(haveAgreed, { withinMs: digestAgreementMs, everyMs: pollMs })
    return unconverged.map(({ name }) => ({
      checker: 'truth',
      host: name,
      message: 'it does not say that it agrees',
    }))
  }

  onPersist(host: SimulatedHost, entry: SignedEntry): void {
    this.#authenticity.recordPublished(entry)
    // In a large cluster, log the entry as soon as the host writes it. Large clusters do not gossip non-urgent
    // updates, so the `onPublish` method below would never see them.
    if (this.#cluster.hosts.length > fullMeshNodeLimit) this.#entryLogOf(host).write(entry)
  }

  onPublish(host: SimulatedHost, entry: SignedEntry): void {
    const ledger = this.#entryLogOf(host)
    const before = this.#takeRecordAtStartup(host, entry) ?? ledger.get(entry.body.origin)
    this.#publishCount += 1
    this.violations.push(...this.versionChecker.checkPublished(host, entry))
    // Check that the node lost no subnet without a valid reason. Skip nodes whose identity was cloned, because the
    // original and the clone confirm subnet claims independently.
    if (entry.body.origin === host.config.self && !this.versionChecker.isExempt(host.config.self)) {
      this.violations.push(
        ...checkClaimWasLostFairly(host, { before, after: entry }, ledger.claimHistory, {
          fenceOf: (prefix) => ledger.fenceOf(prefix),
          countVotes: (owned) => ledger.witnessCount(owned),
          mayMove: (prefix) =>
            this.#operator?.mayForceSubnetChange(host.config.self, prefix) === true,
        }),
      )
    }
    ledger.write(entry)
  }

  onEffects(host: SimulatedHost, effects: readonly Effect[]): void {
    const { hosts, world } = this.#cluster
    const floods = this.#floodDetector.check(host, effects, { hosts: hosts.length, now: world.now })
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

  onAdapterCall(host: SimulatedHost, port: AdapterCallKind): void {
    const endpoint = this.#trafficEndpoints.get(host)
    const violations = endpoint
      ? checkContainerConnectivity(endpoint, this.#trafficEndpoints.values())
      : []
    violations.push(...this.#cluster.checkKernel(host))
    this.violations.push(...violations)
    if (violations.length > 0) throw new ScenarioAborted('traffic')
    if (port !== 'routes') return
    this.#phase.handleRoutesApplied(this.#cluster.world.now)
    this.violations.push(...checkForeignRoutesUnchanged([this.#snapshotOf(host)]))
  }

  onReply(host: SimulatedHost, id: number, result: CommandResult): void {
    this.violations.push(...this.allocations.handleReply(host, id, result))
  }

  onNote(_host: SimulatedHost, note: LogNote): void {
    this.#phase.handleNote(note, this.#cluster.world.now)
    this.#cluster.onNote(note)
  }

  /**
   * For an agent's first publication after a restart, returns the record that it had on disk. Checks compare against
   * that record, because anything newer was lost in the crash.
   */
  #takeRecordAtStartup(host: SimulatedHost, { body }: SignedEntry): SignedEntry | undefined {
    if (body.origin !== host.config.self) return undefined
    const stored = this.#recordsAtStartup.get(host)
    const isFirst = stored && body.version.incarnation > stored.body.version.incarnation
    this.#recordsAtStartup.delete(host)
    return isFirst ? stored : undefined
  }

  /**
   * True if all checks pass. Unlike `#findViolations` it stops at the first violation, because it is called often and
   * usually finds one.
   */
  #isSettled(): boolean {
    if ([...this.expectedRunning].some((host) => !host.isRunning)) return false
    for (const group of this.connectedGroups()) {
      if (new Set(group.hosts.map((host) => host.view().root)).size > 1) return false
      if (checkEveryNodeHasClaim(group).length > 0) return false
      const expectation = new ExpectedRoutes(group)
      // Start with the host that failed the previous check, because it is the most likely to fail again.
      for (const host of group.hosts.toSorted((a) =>
        a.id === this.#lastUnconvergedNode ? -1 : 0,
      )) {
        if (expectation.matches(host)) continue
        if (checkRouteConvergence({ ...group, hosts: [host] }).length === 0) continue
        this.#lastUnconvergedNode = host.id
        return false
      }
    }
    return this.#findViolations().length === 0
  }

  #findViolations(): Violation[] {
    const idle = [...this.expectedRunning].filter((host) => !host.isRunning)
    return [
      ...idle.map(({ name }) => ({ checker: 'running', host: name, message: 'no agent runs' })),
      ...checkForeignRoutesUnchanged(this.#cluster.running.map((host) => this.#snapshotOf(host))),
      ...this.allocations.leaseChecker.checkStillLeased(
        this.#cluster.running.map((host) => this.#snapshotOf(host)),
      ),
      ...this.connectedGroups().flatMap((group) =>
        [
          checkEveryNodeHasClaim,
          checkClaimsDoNotOverlap,
          checkRouteConvergence,
          checkNodesAgree,
          checkContainersReachable,
          checkContainerNames,
          checkWireguardDeliversToRightHost,
        ].flatMap((check) => check(group)),
      ),
    ]
  }

  connectedGroups(): GroupOfConnectedHosts[] {
    return [...this.entryLogs.all()].flatMap(([group, ledger]) => {
      const hosts = this.hostsIn(group, this.#cluster.running)
      for (const host of hosts) {
        const { entry } = host.store.load().own
        if (entry) ledger.write(entry)
      }
      if (hosts.length === 0) return []
      const { records } = ledger
      return [
        {
          hosts: hosts.map((host) => this.#snapshotOf(host)),
          rankedClaims: ledger.resolvedClaims,
          records,
          nodesUsingLostSubnets: records.filter(({ kept }) => kept.length > 0),
          recordOf: (origin: NodeId) => {
            const body = ledger.get(origin)?.body
            return body?.kind === 'record' ? body : undefined
          },
          isUnreachable: (origin: NodeId) =>
            this.#cluster.network.isUnreachable(origin, group) &&
            // A host behind NAT can be confirmed as down only by its neighbours behind the same NAT. Until that
            // happens, do not count it as gone.
            !(
              recordUnlessTombstone(ledger.get(origin))?.nat &&
              isMerelyUnresponsive(hosts[0], origin)
            ),
          isAttackerPrefix: ({ text }: Prefix) =>
            this.insiders.some(({ advertisedPrefixes }) => advertisedPrefixes.has(text)),
        },
      ]
    })
  }

  #snapshotOf(host: SimulatedHost): HostSnapshot {
    const isProbeRoute = (route: KernelRoute): boolean =>
      host.config.pools.some(
        ({ prefix: { family }, subnetLength }) =>
          family === route.prefix.family &&
          isTemporaryProbeRoute(route, 1n << BigInt(addressBitLength(family) - subnetLength)),
      )
    return {
      name: host.name,
      id: host.config.self,
      config: host.config,
      ownRecord: loadOwnRecord(host),
      routes: host.kernel.routes.filter(
        (route) =>
          !(
            route.owned &&
            (isReservedPrefixRoute(route) || (this.#cluster.hasBlockedPaths && isProbeRoute(route)))
          ),
      ),
      conditionsAt: (at) => this.#cluster.hostAt(at)?.kernel.conditions,
      ...(this.#cluster.acceptsDetours && {
        isDetour: (route) => this.#routeDeliversPackets(host, route),
      }),
      ...(host.encryption && { wireguardRecipient: (to) => this.#wireguardRecipient(host, to) }),
      uplinkIfindex,
      tunnelIfindex: host.kernel.linkIndex('starling-x') ?? 0,
      bridgeIfindex: host.kernel.linkIndex(host.config.bridge),
      leases: loadStoredLeases(host),
      alienRoutes: [...(this.alienRoutes.get(host)?.values() ?? [])],
      view: () => {
        const { agent } = host
        invariant(agent !== undefined, 'only running hosts are viewed')
        return agent.view()
      },
    }
  }

  #wireguardRecipient(host: SimulatedHost, to: Address): NodeId | undefined {
    const subnet = loadOwnRecord(host)?.claims[0]?.prefix
    const kernel = subnet && host.wireguard.routePacket({ from: gatewayOf(subnet), to }, 'look')
    return this.#cluster.hosts.find((other) => other.kernel === kernel)?.config.self
  }

  /** True if full-size packets pass in both directions between this host and the route's destination host. */
  #routeDeliversPackets(host: SimulatedHost, { target }: KernelRoute): boolean {
    const far = remoteHostAddressOf(target)
    const [a, b] = [host, far && this.#cluster.hostAt(far)].map((end) => {
      const subnet = end && loadOwnRecord(end)?.claims[0]?.prefix
      return subnet && { kernel: end.kernel, address: address(subnet.family, subnet.last - 1n) }
    })
    return a !== undefined && b !== undefined && canExchangePackets(a, b)
  }

  #activity(): ActivityCounters {
    const { kernelWrites, gossipMessages } = this.totalCounts()
    return {
      kernelWrites: this.#cluster.acceptsDetours ? 0 : kernelWrites,
      published: this.#publishCount,
      gossip: gossipMessages,
    }
  }

  #newPhase(): ScenarioPhaseRecorder {
    return new ScenarioPhaseRecorder(this.totalCounts(), this.#cluster.world.now)
  }

  totalCounts(): MessageAndWriteCounts {
    const traffic = [...this.#cluster.network.traffic.values()]
    return {
      gossipMessages: sum(traffic, (of) => of.gossipMessages),
      syncMessages: sum(traffic, (of) => of.syncMessages),
      bytes: sum(traffic, ({ bytes }) => bytes),
      probes: sum(traffic, ({ probes }) => probes),
      kernelWrites: sum(
        this.#cluster.hosts,
        ({ kernel }) =>
          kernel.routeWrites - (this.#cluster.hasBlockedPaths ? kernel.probeRouteWrites : 0),
      ),
    }
  }

  #entryLogOf(host: SimulatedHost): PublishedRecords {
    return this.entryLogs.forGroup(this.#cluster.network.groupOf(host.config.self))
  }

  hostsIn(group: number, hosts: readonly SimulatedHost[]): SimulatedHost[] {
    return hosts.filter((host) => this.#cluster.network.groupOf(host.config.self) === group)
  }
}

/**
 * True if `viewer` considers `node` unresponsive, but has not declared the node's host down. A node behind NAT can
 * stay in that state if too few other nodes are left to report its failure.
 */
function isMerelyUnresponsive(viewer: SimulatedHost | undefined, node: NodeId): boolean {
  const seen = viewer?.agent?.view().nodes.find(({ record }) => record.origin === node)
  return seen?.liveness === 'agent-down' || seen?.liveness === 'suspect'
}

/**
 * True for an on-link route to a whole address range, such as the range of service addresses. The feature that adds
 * such a route has its own tests for it.
 */
const isReservedPrefixRoute = ({ prefix, target }: KernelRoute): boolean =>
  target.type === 'on-link' && prefix.first < prefix.last
