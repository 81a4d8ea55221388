/** Tracks the backends to which this host sends each service address's traffic. */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import type { Address, Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import { families } from '../../../core/kernel/tables/table.ts'
import { isHostGone } from '../../../core/liveness/failure-report-store.ts'
import type { NodeId } from '../../../core/records/record.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import type { Millis } from '../../../core/step/rng.ts'
import { type BackendSet, createBackendSet } from './backend-set.ts'
import type { Service, ServiceDirectory } from './directory.ts'
import { dnsNameOf } from './labels.ts'
import type { Backend, ServiceContainer } from './listing.ts'

export interface BackendsOfServiceAddress {
  readonly service: string
  readonly backendSet: BackendSet
  /**
   * The addresses of all of the service's backends, ready or not. Existing connections to these addresses are kept.
   */
  readonly allBackendAddresses: ReadonlySet<bigint>
}

type ContainerOnNode = ServiceContainer & { readonly node: NodeId }

/** How long to keep existing connections after their backend's host goes down, in case the host returns. */
const hostDownGraceMs = 15_000

export class ServiceBackends {
  /** Increases whenever a backend is removed or stops being ready. */
  removalCount = 0
  /** The services without a ready container. */
  readonly unreadyServices = new Set<string>()
  readonly #context: AgentContext
  readonly #base: Base
  readonly #directory: ServiceDirectory
  readonly #byService = new Map<string, readonly BackendsOfServiceAddress[]>()
  readonly #byAddress = {
    4: new Map<bigint, BackendsOfServiceAddress>(),
    6: new Map<bigint, BackendsOfServiceAddress>(),
  }
  readonly #byDnsName = new Map<string, Set<string>>()
  readonly #subnets = new Map<string, { readonly subnet: Prefix; count: number }>()
  /** For each node, a fingerprint of the state that determines whether its containers are usable. */
  #nodeFingerprints = new Map<NodeId, string>()

  constructor(context: AgentContext, base: Base, directory: ServiceDirectory) {
    this.#context = context
    this.#base = base
    this.#directory = directory
  }

  /** The subnets that contain at least one service's address. */
  get subnets(): Prefix[] {
    return [...this.#subnets.values()].map(({ subnet }) => subnet)
  }

  get dnsNames(): Iterable<string> {
    return this.#byDnsName.keys()
  }

  get backendSets(): BackendSet[] {
    const backendSets: BackendSet[] = []
    for (const all of this.#byService.values())
      for (const { backendSet } of all) backendSets.push(backendSet)
    return backendSets
  }

  at({ family, value }: Pick<Address, 'family' | 'value'>): BackendsOfServiceAddress | undefined {
    return this.#byAddress[family].get(value)
  }

  /** Returns the services that have an address and this DNS name. */
  findByDnsName(dnsName: string): Service[] {
    const services = this.#byDnsName.get(dnsName)
    return services ? [...services].flatMap((each) => this.#directory.get(each) ?? []) : []
  }

  /**
   * Finds the nodes whose liveness, subnets or network paths have changed, and marks their services for re-evaluation.
   * Returns when to check again.
   */
  checkNodes(): Millis {
    const { cluster, liveness } = this.#base
    const before = this.#nodeFingerprints
    let nextCheckAt = Number.POSITIVE_INFINITY
    this.#nodeFingerprints = new Map()
    for (const node of this.#directory.nodes) {
      const lostAt = this.#graceEndsAt(node)
      const holders = cluster.records
        .record(node)
        ?.claims.map(({ prefix }) => cluster.holder(prefix)?.origin === node && prefix.text)
      const fingerprint = [
        isHostGone(liveness.stateOf(node)),
        lostAt <= this.#context.now,
        holders,
        families.map((family) => this.#isUnreachable(node, family)),
        cluster.keptAddressOwners.isEmpty,
      ].join()
      if (fingerprint !== before.get(node) || !cluster.keptAddressOwners.isEmpty)
        this.#directory.markStale(node)
      if (lostAt > this.#context.now) nextCheckAt = Math.min(nextCheckAt, lostAt)
      this.#nodeFingerprints.set(node, fingerprint)
    }
    return nextCheckAt
  }

  /** Recomputes the backends of these services. Returns true if any backend set has changed. */
  update(names: readonly string[]): boolean {
    const changes = names.map((name) => {
      const service = this.#directory.get(name)
      return {
        name,
        service,
        before: this.#byService.get(name) ?? [],
        after: service ? this.#computeBackends(service) : [],
      }
    })
    // Remove the old index entries of all services before adding any new ones, because an address may have moved from
    // one service to another.
    for (const { before } of changes) for (const each of before) this.#updateIndexes(each, -1)
    let hasChanged = false
    for (const { name, service, before, after } of changes) {
      for (const each of after) this.#updateIndexes(each, 1)
      if (after.length > 0) this.#byService.set(name, after)
      else this.#byService.delete(name)
      if (service && after.every(({ backendSet }) => backendSet.targets.length === 0))
        this.unreadyServices.add(name)
      else this.unreadyServices.delete(name)
      if (before.some((each) => hasLostBackend(each, this.at(each.backendSet.address))))
        this.removalCount += 1
      hasChanged ||= fingerprintBackends(before) !== fingerprintBackends(after)
    }
    return hasChanged
  }

  /**
   * Returns the service's containers, marking them as not ready if our probes do not reach their host. If that would
   * leave no ready container, the probes are ignored.
   */
  containersOf(service: Service): ContainerOnNode[] {
    const all = this.#publishedContainersOf(service)
    const isUsable = (node: NodeId, { address, unready }: Backend) =>
      !unready && !this.#isUnreachable(node, address.family)
    const served = families.filter((v) =>
      all.some(({ node, backends }) =>
        backends.some((each) => each.address.family === v && isUsable(node, each)),
      ),
    )
    return all.map(({ name, node, backends }) => ({
      name,
      node,
      backends: backends.map((each) =>
        each.unready || isUsable(node, each) || !served.includes(each.address.family)
          ? each
          : { ...each, unready: 'path-silent' },
      ),
    }))
  }

  #isUnreachable(node: NodeId, family: Family): boolean {
    const path = this.#base.paths.get(node, family)
    return path !== undefined && (path.isSilent || (!path.current && !path.isUndecided))
  }

  /**
   * Returns the containers that nodes have published for the service. An address is ignored unless it belongs to the
   * node that published it. Containers on a host that is down are marked as not ready.
   */
  #publishedContainersOf({ listings }: Service): ContainerOnNode[] {
    const { cluster, liveness } = this.#base
    const isDown = (node: NodeId) => isHostGone(liveness.stateOf(node))
    const ownerOf = (address: Address) => {
      const subnet = cluster.subnetOf(address)
      return subnet && cluster.ownerOf(address, cluster.holder(subnet)?.origin, isDown)
    }
    return listings.flatMap(([node, { containers }]) =>
      containers.flatMap(({ name, backends: all }) => {
        const own = all.filter(({ address }) => ownerOf(address) === node)
        const backends = isDown(node)
          ? own.map(({ address }) => ({ address, unready: 'host-down' }))
          : own
        return backends.length > 0 ? { name, node, backends } : []
      }),
    )
  }

  #computeBackends(service: Service): BackendsOfServiceAddress[] {
    const containers = this.containersOf(service).filter(
      ({ node }) => this.#graceEndsAt(node) > this.#context.now,
    )
    return service.claims.map(({ address }) => {
      const all = containers
        .flatMap(({ backends }) => backends)
        .filter((each) => each.address.family === address.family)
      // Deduplicate, so that an address that is listed twice does not get twice the traffic.
      const ready = new Map(
        all.flatMap((each) => (each.unready ? [] : [[each.address.text, each.address]])),
      )
      const allBackendAddresses = new Set(all.map((each) => each.address.value))
      return {
        service: service.name,
        backendSet: createBackendSet(address, [...ready.values()]),
        allBackendAddresses,
      }
    })
  }

  #graceEndsAt(node: NodeId): Millis {
    const missed = this.#base.liveness.outages.get(node)
    return missed && isHostGone(missed.state)
      ? missed.since + hostDownGraceMs
      : Number.POSITIVE_INFINITY
  }

  #updateIndexes(served: BackendsOfServiceAddress, change: 1 | -1): void {
    const { address } = served.backendSet
    const dnsName = dnsNameOf(served.service)
    const named = this.#byDnsName.get(dnsName) ?? new Set()
    if (change > 0) {
      this.#byAddress[address.family].set(address.value, served)
      this.#byDnsName.set(dnsName, named.add(served.service))
    } else {
      this.#byAddress[address.family].delete(address.value)
      named.delete(served.service)
      if (named.size === 0) this.#byDnsName.delete(dnsName)
    }
    const subnet = this.#base.cluster.subnetOf(address)
    if (!subnet) return
    const count = (this.#subnets.get(subnet.text)?.count ?? 0) + change
    if (count > 0) this.#subnets.set(subnet.text, { subnet, count })
    else this.#subnets.delete(subnet.text)
  }
}

function hasLostBackend(
  before: BackendsOfServiceAddress,
  after: BackendsOfServiceAddress | undefined,
): boolean {
  const ready = new Set(after?.backendSet.targets.map(({ value }) => value))
  return (
    before.backendSet.targets.some(({ value }) => !ready.has(value)) ||
    [...before.allBackendAddresses].some((value) => !after?.allBackendAddresses.has(value))
  )
}

const fingerprintBackends = (all: readonly BackendsOfServiceAddress[]): string =>
  all
    .map(
      ({ backendSet }) =>
        `${backendSet.address.text} ${backendSet.targets.map(({ text }) => text)}`,
    )
    .join()
