/** A simulated cluster: all hosts on one network, and the operations that a scenario can perform on them. */

import type { Lease } from '../../src/core/addresses/lease.ts'
import type { FeatureStateMachineFactory } from '../../src/core/agent/feature-state-machine.ts'
import type { Address } from '../../src/core/ip/address.ts'
import type { Pool } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { NodeId, NodeRecord, SignedEntry } from '../../src/core/records/record.ts'
import { invariant } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { CoreTiming } from '../../src/core/vocabulary/config.ts'
import type { StoredState } from '../../src/core/vocabulary/effect.ts'
import type { AgentCommand } from '../../src/core/vocabulary/event.ts'
import type { LogNote } from '../../src/core/vocabulary/note.ts'
import { SimulatedCertificateIssuer } from './certificate-issuer.ts'
import { CompromisedMember } from './compromised-member.ts'
import type { SimulatedHost } from './host.ts'
import { InvariantMonitor } from './invariant-monitor.ts'
import type { NetworkLocation } from './location.ts'
import {
  clusterName,
  createSimulatedHost,
  type HostOverrides,
  uplinkAddressesOf,
} from './make-host.ts'
import { type NetworkImpairments, SimulatedNetwork } from './network.ts'
import type { Violation } from './observed.ts'
import { sum } from './phase.ts'
import { formatRouteKey } from './route-table.ts'
import { type ClusterSample, type TimelineMark, takeClusterSample } from './sampling.ts'
import {
  loadOwnRecord,
  loadOwnSignedRecord,
  loadRecordsAndTombstones,
  loadStoredLeases,
} from './stored.ts'
import { SimulatedWorld } from './world.ts'

export interface SimulatedClusterOptions {
  readonly world: SimulatedWorld
  readonly nodes: number
  /** The hosts' names. By default, the hosts are numbered. */
  readonly names?: readonly string[]
  readonly faults: NetworkImpairments
  readonly pool: Pool
  /** The indexes of the hosts that all hosts use as seeds. */
  readonly seeds: readonly number[]
  readonly timing?: Partial<CoreTiming>
  /** The feature modules to run in each agent, instead of the defaults. */
  readonly stateMachines?: readonly FeatureStateMachineFactory[]
  /** True if nodes need certificates to join. */
  readonly isSigned?: boolean
  /** How often to sample the cluster's state for a report. Undefined disables sampling. */
  readonly sampleIntervalMs?: Millis
}

export interface HostStateSizes {
  readonly knownNodes: number
  readonly tombstones: number
  readonly fences: number
  /** The total size of the records and tombstones on the host's disk. */
  readonly bytes: number
}

const commandTimeoutMs = 10_000
const retryMs = 1_000

export class SimulatedCluster {
  readonly world: SimulatedWorld
  readonly network: SimulatedNetwork
  hosts: SimulatedHost[] = []
  readonly monitor: InvariantMonitor
  readonly remarks: string[] = []
  /** One sample per `sampleIntervalMs`, if set. */
  readonly samples: ClusterSample[] = []
  /** A timeline of the scenario's actions, for reports. */
  readonly timeline: TimelineMark[] = []
  /**
   * True if the simulated network blocks the best path between some hosts. Agents keep retesting a blocked path
   * through temporary routes, so the checkers ignore those routes while this flag is set.
   */
  hasBlockedPaths = false
  /**
   * True if the checkers accept any working route, not only the best. Waiting for the best routes could take too long,
   * because an agent tries to improve only one path per minute.
   */
  acceptsDetours = false
  /** An extra check that runs after each of an agent's calls to its kernel. */
  checkKernel: (host: SimulatedHost) => Violation[] = () => []
  onNote: (note: LogNote) => void = () => undefined
  readonly #createHost: (index: number, overrides?: HostOverrides) => SimulatedHost
  readonly #operator: SimulatedCertificateIssuer | undefined
  /** All nodes that ever existed. */
  readonly #allNodeIds = new Set<NodeId>()
  readonly #options: SimulatedClusterOptions
  readonly #hostsByAddress = new Map<string, SimulatedHost>()
  readonly hostAt = ({ text }: Address): SimulatedHost | undefined => this.#hostsByAddress.get(text)
  #addressOffset = 0

  constructor(options: SimulatedClusterOptions) {
    this.world = options.world
    this.#options = options
    this.network = new SimulatedNetwork(options.world, options.faults)
    if (options.isSigned)
      this.#operator = new SimulatedCertificateIssuer(clusterName, options.world.random.bytes(32))
    const operator = this.#operator
    this.monitor = new InvariantMonitor(this, operator)
    const deps = {
      timing: {},
      ...options,
      network: this.network,
      observer: this.monitor,
      operator,
      hostAt: this.hostAt,
      allHosts: () => this.hosts,
    }
    this.#createHost = (index, overrides) => {
      const host = createSimulatedHost(index, deps, overrides)
      this.monitor.alienRoutes.set(host, new Map())
      this.#indexAddresses(host)
      this.#allNodeIds.add(host.config.self)
      return host
    }
    this.hosts = Array.from({ length: options.nodes }, (_, index) =>
      this.#createHost(index, { name: options.names?.[index] }),
    )
    if (options.sampleIntervalMs !== undefined) this.#sampleEvery(options.sampleIntervalMs)
  }

  /** Creates a fresh cluster with the same size and settings as this one, in a separate simulation. */
  createFreshCluster(): SimulatedCluster {
    const { sampleIntervalMs: _, ...options } = this.#options
    const world = new SimulatedWorld(this.world.random.below(2 ** 31))
    const names = this.hosts.map(({ name }) => name)
    return new SimulatedCluster({ ...options, nodes: names.length, names, world })
  }

  addTimelineMark(label: string): void {
    this.timeline.push({ atMs: this.world.now, label })
  }

  #sampleEvery(everyMs: Millis): void {
    const sample = takeClusterSample(
      this.running,
      this.monitor.connectedGroups(),
      this.monitor.totalCounts(),
    )
    this.samples.push({ atMs: this.world.now, ...sample })
    this.world.after(everyMs, () => this.#sampleEvery(everyMs))
  }

  get violations(): Violation[] {
    return this.monitor.violations
  }

  settle: InvariantMonitor['settle'] = (name, withinMs) => this.monitor.settle(name, withinMs)

  host(index: number): SimulatedHost {
    const host = this.hosts[index]
    invariant(host !== undefined, 'a scenario names hosts that exist')
    return host
  }

  get running(): SimulatedHost[] {
    return this.hosts.filter((host) => host.isRunning)
  }

  /** Starts hosts at random times within `spreadMs`. */
  start(hosts: readonly SimulatedHost[], spreadMs: Millis): void {
    for (const host of hosts) {
      this.monitor.expectedRunning.add(host)
      this.world.after(this.world.random.between(0, spreadMs), () => this.#boot(host))
    }
  }

  /** Kills the host's agent, like `kill -9`. */
  crash(host: SimulatedHost): void {
    this.addTimelineMark(`crash ${host.name}`)
    this.monitor.expectedRunning.delete(host)
    host.crash()
  }

  /** Cuts the host's power. It becomes unreachable without closing its connections. */
  powerOff(host: SimulatedHost): void {
    this.addTimelineMark(`power off ${host.name}`)
    this.network.setPower(host.config.self, false)
    this.crash(host)
  }

  powerOn(host: SimulatedHost): void {
    this.addTimelineMark(`power on ${host.name}`)
    this.network.setPower(host.config.self, true)
    this.start([host], 0)
  }

  /** Reinstalls the host: starts a replacement with the same addresses, a new identity and no stored state. */
  reinstall(host: SimulatedHost): SimulatedHost {
    this.addTimelineMark(`${host.name} set up anew`)
    const index = this.hosts.indexOf(host)
    this.crash(host)
    this.monitor.allocations.leaseChecker.forgetHost(host)
    const replacement = this.#createHost(index, {
      name: host.name,
      uplinkAddresses: host.uplinkAddresses,
      template: host,
    })
    this.hosts[index] = replacement
    this.#handleDiskLoss(host)
    this.start([replacement], 0)
    return replacement
  }

  /**
   * True if another host has stored this host's latest record, so that the record would survive the loss of this host's
   * disk.
   */
  isRecordReplicated(host: SimulatedHost): boolean {
    const hash = loadOwnSignedRecord(host)?.hash
    return this.hosts.some(
      (other) =>
        other !== host && other.store.load().known.some(({ entry }) => entry.hash === hash),
    )
  }

  /** Creates a new host in place of one that has left the cluster for good. */
  replace(host: SimulatedHost): SimulatedHost {
    const index = this.hosts.indexOf(host)
    const fresh = this.#createHost(index)
    this.hosts[index] = fresh
    return fresh
  }

  /**
   * Starts a second host with a copy of `host`'s disk and node identity. The checkers do not treat it as a failure if
   * the clone's agent exits.
   */
  startClone(host: SimulatedHost): SimulatedHost {
    this.#addressOffset += 1
    const index = this.hosts.length + this.#addressOffset
    const clone = this.#createHost(index, {
      uplinkAddresses: uplinkAddressesOf(index + 4_096),
      keys: host.keys,
      template: host,
    })
    const { publicAddress: _, ...location } = host.location
    clone.location = location
    clone.store.restoreFrom(host.store.load())
    this.monitor.versionChecker.exempt(host.config.self)
    this.#boot(clone)
    return clone
  }

  /** Marks a host as stolen. Its agent keeps running, but the checkers expect the other nodes to exclude it. */
  markStolen(host: SimulatedHost): void {
    this.addTimelineMark(`${host.name} is stolen`)
    this.#remove(host)
  }

  /** Switches a host off for good. The checkers expect the other nodes to forget it. */
  scrap(host: SimulatedHost): void {
    this.powerOff(host)
    this.#remove(host)
  }

  #remove(host: SimulatedHost): void {
    this.hosts = this.hosts.filter((other) => other !== host)
    // Make up for the removed host, so that no address is reused. A new host's address is derived from `hosts.length +
    // #addressOffset`.
    this.#addressOffset += 1
    this.monitor.expectedRunning.delete(host)
    this.monitor.allocations.leaseChecker.forgetHost(host)
    this.monitor.lockedOutNodes.add(host.config.self)
    this.#handleAdmissionChange()
  }

  /** Simulates a thief who restarts a stolen host under a new node id. The cluster must reject that id. */
  restartUnderNewId(host: SimulatedHost): SimulatedHost {
    if (host.isRunning) host.crash()
    this.#addressOffset += 1
    const impostor = this.#createHost(this.hosts.length + this.#addressOffset, {
      uplinkAddresses: host.uplinkAddresses,
      template: host,
    })
    this.monitor.lockedOutNodes.add(impostor.config.self)
    this.#boot(impostor)
    return impostor
  }

  /**
   * Restores a backup on a stopped host. The host may then reuse record versions, so it is exempted from the check that
   * versions are unique.
   */
  restoreBackup(host: SimulatedHost, copy: StoredState): void {
    host.store.restoreFrom(copy)
    this.monitor.versionChecker.exempt(host.config.self)
  }

  removeClone(copy: SimulatedHost): void {
    if (copy.isRunning) this.crash(copy)
    this.#handleDiskLoss(copy)
  }

  /** Called when a host's disk is lost. Tells the checkers not to expect records that existed only on that disk. */
  #handleDiskLoss({ config: { self } }: SimulatedHost): void {
    const left = this.hosts
      .flatMap(loadRecordsAndTombstones)
      .filter(({ body }) => body.origin === self)
    for (const [, ledger] of this.monitor.entryLogs.all()) ledger.resetOrigin(self, left)
  }

  /** Measures the cluster state that a host holds in memory and on disk. */
  stateSizesOf(host: SimulatedHost): HostStateSizes {
    const view = host.agent?.view()
    return {
      knownNodes: view?.nodes.length ?? 0,
      tombstones: view?.tombstones ?? 0,
      fences: view?.fences ?? 0,
      bytes: sum(loadRecordsAndTombstones(host), ({ envelope }) => envelope.length),
    }
  }

  /** Adds a line to the final report. */
  addRemark(text: string): void {
    this.remarks.push(text)
  }

  /** True if nodes need certificates. */
  get isSigned(): boolean {
    return this.#operator !== undefined
  }

  /** Revokes a host's certificate and informs all other running hosts. */
  revoke(host: SimulatedHost): void {
    if (!this.#operator || this.running.every((other) => other === host)) return
    this.addTimelineMark(`revoke ${host.name}`)
    this.#installRevocation(this.#operator.revoke(host.config.self), host)
    this.#handleAdmissionChange()
  }

  /**
   * Sends the revocation to every running agent except the revoked one. Retries, as an operator would, until an agent
   * confirms that the revocation is stored.
   */
  #installRevocation(revocation: Uint8Array, revoked: SimulatedHost): void {
    const others = this.running.filter((other) => other !== revoked)
    const ids = others.map((other) => other.command({ type: 'install', credentials: [revocation] }))
    this.world.after(retryMs, () => {
      const isStored = others.some((other, at) => other.replyTo(ids[at] ?? 0)?.ok)
      if (!isStored) this.#installRevocation(revocation, revoked)
    })
  }

  /** Issues and installs a new certificate for the host. The certificate reserves the subnets in `pinned` for it. */
  issueCertificate(host: SimulatedHost, pinned: readonly Prefix[] = []): void {
    if (!this.#operator) return
    this.addTimelineMark(`certify ${host.name}`)
    host.installCertificate(this.#operator.certify(host.config.self, host.name, pinned))
    this.#handleAdmissionChange()
  }

  #handleAdmissionChange(): void {
    for (const [, ledger] of this.monitor.entryLogs.all()) ledger.invalidateResolvedClaims()
  }

  /** Moves the host to unused addresses on LAN number `lan`. */
  assignNewAddresses(host: SimulatedHost, lan = 0): void {
    this.addTimelineMark(`${host.name} has other addresses`)
    this.#addressOffset += 1
    // LANs behind NAT are numbered from 9. Add that offset for a host behind NAT, so that it stays behind NAT.
    this.place(
      host,
      uplinkAddressesOf(
        this.hosts.length + 4_096 + this.#addressOffset,
        host.location.natAddress ? 9 + lan : lan,
      ),
    )
  }

  place(host: SimulatedHost, place: readonly Address[]): void {
    host.setUplinkAddresses(place)
    this.#indexAddresses(host)
  }

  /**
   * Moves the host to another network location, such as behind a different NAT. `addresses` holds its new addresses,
   * and defaults to unused ones.
   */
  relocate(host: SimulatedHost, location: NetworkLocation, addresses?: readonly Address[]): void {
    host.location = location
    if (addresses) this.place(host, addresses)
    else this.assignNewAddresses(host)
  }

  /** Gives the host a second interface with this address, or removes that interface if `address` is undefined. */
  setPrivateAddress(host: SimulatedHost, address: Address | undefined): void {
    host.privateAddress = address
    if (address) this.#hostsByAddress.set(address.text, host)
  }

  #indexAddresses(host: SimulatedHost): void {
    for (const { text } of host.uplinkAddresses) this.#hostsByAddress.set(text, host)
  }

  /** Makes the host leave the cluster, and runs the simulation until its agent has exited. */
  leave(host: SimulatedHost): void {
    this.monitor.expectedRunning.delete(host)
    host.command({ type: 'leave' })
    this.world.runUntil(() => !host.isRunning, { withinMs: commandTimeoutMs, everyMs: 10 })
    this.expect(host.exitCode === 0, `the leaver ended with ${host.exitCode}`, host.name)
  }

  /** Sends a command, runs the simulation until it completes, and checks that it succeeded. */
  command(host: SimulatedHost, command: AgentCommand): void {
    this.#expectCommandSuccess(host, host.command(command), command.type)
  }

  #expectCommandSuccess(host: SimulatedHost, id: number, what: string): void {
    this.world.runUntil(() => host.replyTo(id) !== undefined, {
      withinMs: commandTimeoutMs,
      everyMs: 10,
    })
    const result = host.replyTo(id)
    this.expect(result?.ok === true, result?.message ?? `${what}: no answer`, host.name)
  }

  /** Grants addresses to `containers` new containers. */
  allocate(host: SimulatedHost, containers: number): void {
    for (let count = 0; count < containers; count += 1) {
      this.#expectCommandSuccess(host, this.monitor.allocations.request(host), 'allocate')
    }
  }

  /** Grants a specific address to a new container. */
  allocateAt(host: SimulatedHost, address: Address): void {
    this.#expectCommandSuccess(host, this.monitor.allocations.request(host, [address]), 'allocate')
  }

  /** Requests addresses for three new containers, without waiting for the agent's answers. */
  allocateWithoutWaiting(host: SimulatedHost): void {
    for (let count = 0; count < 3 && host.isRunning; count += 1)
      this.monitor.allocations.request(host)
  }

  /** Releases one container's addresses without waiting for the result. */
  releaseWithoutWaiting(host: SimulatedHost): void {
    const { attachment } = loadStoredLeases(host)[0] ?? {}
    if (!attachment || !host.isRunning) return
    this.monitor.allocations.leaseChecker.stopTracking(host, attachment.id)
    host.command({ type: 'release', attachment, address: undefined })
  }

  /** Releases these leases and waits for each result. */
  release(host: SimulatedHost, leases: readonly Lease[]): void {
    for (const { attachment } of leases) {
      this.monitor.allocations.leaseChecker.stopTracking(host, attachment.id)
      this.command(host, { type: 'release', attachment, address: undefined })
    }
  }

  /**
   * Makes the checkers expect only the records and tombstones that some host has on disk. Call it while no agent is
   * running.
   */
  forgetUnstored(): void {
    this.monitor.entryLogs.keepOnlyStored((group) =>
      this.monitor
        .hostsIn(group, this.hosts)
        .flatMap(loadRecordsAndTombstones)
        .filter(({ body }) => this.#allNodeIds.has(body.origin)),
    )
  }

  /**
   * Makes the checkers expect no entry that restores have erased from all disks, and no node whose host is gone. A
   * rotation of the key may drop such a node without a tombstone.
   */
  forgetLostEntries(): void {
    this.forgetUnstored()
    const present = new Set(this.hosts.map(({ config }) => config.self))
    for (const node of this.#allNodeIds)
      if (!present.has(node)) this.monitor.lockedOutNodes.add(node)
    this.#handleAdmissionChange()
  }

  partition(groups: readonly (readonly SimulatedHost[])[]): void {
    this.addTimelineMark('partition')
    const groupOf = new Map(
      groups.flatMap((hosts, group) => hosts.map((host) => [host.config.self, group] as const)),
    )
    this.monitor.entryLogs.split(groups.length)
    this.network.partition(groupOf)
    this.world.trace.add(`${this.world.now} partition ${groups.map((g) => g.length).join(' ')}`)
  }

  heal(): void {
    this.addTimelineMark('heal')
    this.monitor.entryLogs.merge()
    this.network.heal()
    this.world.trace.add(`${this.world.now} heal`)
  }

  /** Adds a route as if another program had, replacing any route with the same table, prefix and metric. */
  addAlienRoute(host: SimulatedHost, route: Omit<KernelRoute, 'owned'>): void {
    const alien = { ...route, owned: false }
    this.monitor.alienRoutes.get(host)?.set(formatRouteKey(route), alien)
    host.kernel.putRoute(alien)
  }

  removeAlienRoute(host: SimulatedHost, route: Omit<KernelRoute, 'owned'>): void {
    this.monitor.alienRoutes.get(host)?.delete(formatRouteKey(route))
    host.kernel.removeRoute(route)
  }

  /** Adds a malicious member, which can publish forged records and tombstones. */
  addCompromisedMember(): CompromisedMember {
    const addresses = this.hosts.flatMap((host) => host.addresses.slice(0, 1))
    const insider = new CompromisedMember(this.world, this.network, {
      pool: this.#options.pool,
      addresses,
    })
    this.monitor.insiders.push(insider)
    return insider
  }

  /** Returns the host's latest published record. */
  ownEntryOf(host: SimulatedHost): SignedEntry<NodeRecord> | undefined {
    return loadOwnSignedRecord(host)
  }

  expect(condition: boolean, message: string, host = 'all'): void {
    if (!condition) this.monitor.violations.push({ checker: 'scenario', host, message })
  }

  /** Returns the host's subnet in CIDR notation, or undefined if none of its subnet claims is confirmed. */
  subnetOf(host: SimulatedHost): string | undefined {
    return loadOwnRecord(host)?.claims.find(({ state }) => state === 'confirmed')?.prefix.text
  }

  #boot(host: SimulatedHost): void {
    // The agent may already be running, because two overlapping faults can both restart it.
    if (host.isRunning) return
    this.monitor.handleAgentStarting(host)
    const containers = loadStoredLeases(host).map((lease) => lease.address)
    host.kernel.attachContainers(host.config.bridge, containers)
    host.start()
  }
}
