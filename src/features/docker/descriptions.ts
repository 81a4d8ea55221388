/** Queries Docker for the names, labels and state of containers, and stores them in the containers' leases. */

import { isPlaceholderLease, type Lease } from '../../core/addresses/lease.ts'
import { containerDnsNames } from '../../core/addresses/naming.ts'
import { createWorkload, type Label, type Workload } from '../../core/addresses/workload.ts'
import { parseAddress } from '../../core/ip/address.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { mayBeServiceBackend } from '../offers.ts'
import { ContainerIndex } from './container-index.ts'
import { pathOfLabelOriginsFile } from './dockerd.ts'
import {
  type DockerEndpoint,
  type DockerEngine,
  type InspectedContainer,
  ignoreNotFound,
  isDockerErrorResponse,
} from './engine.ts'
import { LabelOriginStore } from './label-origins.ts'
import { SharedNamespaceWarnings } from './shared-networks.ts'
import {
  dockerWorkload,
  notReadyReasonOf,
  type WorkloadLabels,
  workloadLabelsOf,
} from './workload.ts'

export interface ContainerMetadataSyncDeps
  extends Pick<DaemonContext, 'operator' | 'reportProblem' | 'clock'> {
  readonly engine: Pick<DockerEngine, 'containers' | 'container' | 'imageLabels'>
  readonly stateDir: string
  /** Called with a lease's address once the container's names, labels and state have been stored in the lease. */
  readonly described: (address: string) => void
}

const sigkill = 9
/**
 * A container that is still running this long after its stop timeout is assumed to have ignored the signal. The margin
 * is wide, because `docker stop -t` can extend the timeout.
 */
const ignoredSignalMs = 3_600_000

export class ContainerMetadataSync {
  readonly index = new ContainerIndex((endpoint) => this.#leasesOf(endpoint)[0]?.address)
  /** The ids of the containers for which Docker returned an error, and which are worth retrying. */
  readonly refused = new Set<string>()
  readonly #deps: ContainerMetadataSyncDeps
  readonly #origins: LabelOriginStore
  /**
   * For each container that was sent a stop signal, the time until which it counts as stopping. This has to be
   * remembered, because Docker reports the signal only as an event, not in the container's state.
   */
  readonly #stopping = new Map<string, Millis>()
  /**
   * For each container that we are currently asking Docker about, the state changes that have arrived since we sent
   * the request.
   */
  readonly #news = new Map<string, Partial<InspectedContainer>>()
  /**
   * Warns about starling labels on a container that shares another container's network namespace. Undefined unless the
   * `isolate` setting is `projects`.
   */
  readonly #shared: SharedNamespaceWarnings | undefined

  constructor(deps: ContainerMetadataSyncDeps) {
    this.#deps = deps
    this.#origins = new LabelOriginStore(pathOfLabelOriginsFile(deps.stateDir))
    const isolates = deps.operator.view().isolate === 'projects'
    this.#shared = isolates
      ? new SharedNamespaceWarnings(deps.reportProblem, (id) => this.#labelsOf(id))
      : undefined
  }

  async readAll(): Promise<void> {
    const { engine, operator } = this.#deps
    const running = await engine.containers()
    const ids = running.map(({ id }) => id)
    this.index.keepOnly(ids)
    this.#shared?.keepOnly(ids)
    this.refused.clear()
    for (const { id, endpoints, networkOwner } of running) {
      const isOurs = endpoints.some((each) => this.#leasesOf(each).length > 0)
      if (isOurs || operator.view().names || (networkOwner && this.#shared)) await this.read(id)
    }
  }

  /** Deletes the stored labels of containers that were removed while the agent was not watching Docker's events. */
  async prune(): Promise<void> {
    for (const id of this.#origins.ids.filter((each) => !this.index.of(each))) {
      try {
        if (!(await ignoreNotFound(this.#deps.engine.container(id)))) this.#origins.delete(id)
      } catch (thrown) {
        if (!isDockerErrorResponse(thrown)) throw thrown
      }
    }
  }

  /** Resolves once all pending state has been written to disk. */
  close(): Promise<void> {
    return this.#origins.written
  }

  /** Inspects a container and updates its leases. Resolves with true if it is running. */
  async read(id: string): Promise<boolean> {
    this.refused.delete(id)
    const news = {}
    this.#news.set(id, news)
    try {
      return await this.#read(id, news)
    } catch (thrown) {
      if (!isDockerErrorResponse(thrown)) throw thrown
      this.refused.add(id)
      return false
    } finally {
      if (this.#news.get(id) === news) this.#news.delete(id)
    }
  }

  async disconnected(id: string, network: string): Promise<void> {
    const container = this.index.disconnect(id, network)
    const labelled = container && this.#storedFor(container)
    if (labelled) await this.#describe(container, labelled)
  }

  /**
   * Marks a container as stopped without querying Docker. If dockerd is shutting down, a query would make systemd start
   * it again.
   */
  async stopped(id: string): Promise<void> {
    this.refused.delete(id)
    this.#stopping.delete(id)
    this.#shared?.set(id, undefined)
    await this.changed(id, { isRunning: false })
  }

  async removed(id: string): Promise<void> {
    this.index.remove(id)
    await this.stopped(id)
    this.#origins.delete(id)
  }

  async changed(id: string, state: Partial<InspectedContainer>): Promise<void> {
    Object.assign(this.#news.get(id) ?? {}, state)
    const before = this.index.of(id)
    const labelled = before && this.#storedFor(before)
    if (!labelled || !mayBeServiceBackend(labelled)) return
    const container = { ...before, ...state }
    this.index.set(container)
    await this.#describe(container, labelled)
  }

  async signalled(id: string, signal: number): Promise<void> {
    const container = this.index.of(id)
    if (!container || (signal !== container.stop.signal && signal !== sigkill)) return
    this.#markStopping(container)
    await this.changed(id, {})
  }

  async expireStops(): Promise<void> {
    for (const [id, until] of this.#stopping) {
      if (this.#deps.clock.now() < until) continue
      this.#stopping.delete(id)
      await this.changed(id, {})
    }
  }

  #markStopping({ id, stop }: InspectedContainer): void {
    this.#stopping.set(id, this.#deps.clock.now() + stop.timeoutMs + ignoredSignalMs)
  }

  async #read(id: string, news: Partial<InspectedContainer>): Promise<boolean> {
    const answer = await ignoreNotFound(this.#deps.engine.container(id))
    if (!answer) return false
    const isOutdated = () => this.#news.get(id) !== news
    if (isOutdated()) return answer.isRunning
    const container = this.#withKnownState(answer)
    this.index.set(container)
    const { name, networkOwner, isRunning, endpoints } = container
    if (endpoints.some((each) => this.#leasesOf(each).length > 0)) {
      const labelled = await this.#labelled(container)
      if (isOutdated()) return isRunning
      const latest = { ...container, ...news }
      this.index.set(latest)
      await this.#describe(latest, labelled)
    } else if (networkOwner && this.#shared) {
      const { labels = [] } = await this.#labelled(container)
      this.#shared.set(id, isRunning ? { name, networkOwner, labels } : undefined)
    }
    return isRunning
  }

  /**
   * Supplements Docker's description of a container with what the agent has seen since the container started, such as
   * a stop signal.
   */
  #withKnownState(container: InspectedContainer): InspectedContainer {
    const { id, startedAt, health } = container
    const indexed = this.index.of(id)
    if (indexed?.startedAt !== startedAt) this.#stopping.delete(id)
    const stored = this.#storedFor(container)
    if (!stored || (stored.startedAt ?? '') !== startedAt) return container
    if (!indexed && stored.state === 'stopping') this.#markStopping(container)
    // With live-restore, a restart of dockerd resets the health of running containers to `starting`. Keep treating a
    // container as healthy if it was healthy before.
    const wasReset = health === 'starting' && stored.state === undefined
    return wasReset ? { ...container, health: 'healthy' } : container
  }

  /**
   * Separates a container's own labels from those inherited from its image, by comparing the two. If the image has
   * been deleted, returns the result stored earlier for this container. Docker allows deleting an image that is in
   * use.
   */
  async #labelled(container: InspectedContainer): Promise<WorkloadLabels> {
    const keys = [...container.labels.keys()]
    if (!keys.some((key) => /^\s*(starling|com\.docker\.compose)\./i.test(key))) return {}
    const image = await ignoreNotFound(this.#deps.engine.imageLabels(container.image))
    const known = image
      ? workloadLabelsOf(container, image)
      : (this.#origins.of(container.id) ?? this.#storedFor(container))
    if (known) this.#origins.set(container.id, known)
    return known ?? workloadLabelsOf(container, undefined)
  }

  async #describe(container: InspectedContainer, labelled: WorkloadLabels): Promise<void> {
    const { operator, described } = this.#deps
    const others = container.endpoints.filter((each) => this.#leasesOf(each).length === 0)
    const sideAddresses = others.flatMap(({ addresses }) => addresses.filter(Boolean))
    for (const endpoint of container.endpoints) {
      const facts = dockerWorkload(container, labelled, { ...endpoint, sideAddresses })
      const isStopping = this.#stopping.has(container.id)
      const run = {
        state: notReadyReasonOf(container, { isStopping }),
        startedAt: container.startedAt,
      }
      const workload = mayBeServiceBackend(facts) ? createWorkload({ ...facts, ...run }) : facts
      const details = { workload, naming: containerDnsNames(workload) }
      for (const { attachment, address } of this.#leasesOf(endpoint)) {
        await operator.command({ type: 'describe', attachment, address, details })
        described(address.text)
      }
    }
    this.#shared?.updateReport()
  }

  #labelsOf(id: string): readonly Label[] | undefined {
    const container = this.index.of(id)
    const labelled = container && this.#storedFor(container)
    return labelled && (labelled.labels ?? [])
  }

  #storedFor({ endpoints }: InspectedContainer): Workload | undefined {
    return endpoints.flatMap((each) => this.#leasesOf(each)).find(({ workload }) => workload)
      ?.workload
  }

  /**
   * Returns an endpoint's leases. The MAC address distinguishes the container from an earlier one with the same IP
   * address.
   */
  #leasesOf({ addresses, mac }: DockerEndpoint): Lease[] {
    const { ipam } = this.#deps.operator.view()
    return addresses
      .flatMap((text) => parseAddress(text) ?? [])
      .flatMap((address) => ipam.at(address) ?? [])
      .filter((lease) => mayBeDockerLease(lease) && (lease.mac === '' || lease.mac === mac))
  }
}

export const mayBeDockerLease = (lease: Pick<Lease, 'attachment'>): boolean =>
  lease.attachment.door === 'docker' || isPlaceholderLease(lease)
