/** Queries Docker for the names, labels and state of containers, and stores them in the containers' leases. */

import { containerDnsNames, toDnsNames } from '../../core/addresses/dns-names.ts'
import { isPlaceholderLease, type Lease } from '../../core/addresses/lease.ts'
import { withMemberLabels } from '../../core/addresses/member-labels.ts'
import { createWorkload, type Workload } from '../../core/addresses/workload.ts'
import { parseAddress } from '../../core/ip/address.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { accessLabelKeys, isReadinessTracked } from '../offers.ts'
import { Borrowers, type BorrowersDeps, borrowsNetwork } from './borrowers.ts'
import { ContainerIndex } from './container-index.ts'
import { ContainerLabelStore } from './container-label-store.ts'
import {
  type DockerClient,
  type DockerEndpoint,
  type InspectedContainer,
  ignoreNotFound,
  isDockerErrorResponse,
} from './docker-client.ts'
import { containerLabelsFilePath } from './dockerd.ts'
import { NetworkMembers } from './network-members.ts'
import {
  dockerWorkload,
  notReadyReasonOf,
  type WorkloadLabels,
  withSharedLabels,
  workloadLabelsOf,
} from './workload.ts'

export interface ContainerMetadataSyncDeps
  extends Pick<DaemonContext, 'agentControl' | 'reportProblem' | 'clock' | 'bootId'> {
  readonly engine: Pick<
    DockerClient,
    'runningContainers' | 'inspectContainer' | 'imageLabels' | 'attachedContainers'
  >
  readonly stateDir: string
  /** Called with a lease's address once the container's names, labels and state have been stored in the lease. */
  readonly onMetadataStored: (address: string) => void
  readonly onIndexChange: () => void
  readonly onBorrowersChange?: BorrowersDeps['onChange']
}

const sigkill = 9
/**
 * A container that is still running this long after its stop timeout is assumed to have ignored the signal. The margin
 * is wide, because `docker stop -t` can extend the timeout.
 */
const stopSignalIgnoredAfterMs = 3_600_000

export class ContainerMetadataSync {
  readonly index = new ContainerIndex({
    leasedAddressOf: (endpoint) => this.#leasesOf(endpoint)[0]?.address,
    onChange: () => {
      this.#deps.onIndexChange()
      // A borrower loses its address with its network's owner.
      this.#borrowers?.report()
    },
  })
  /** The ids of the containers for which Docker returned an error, and which are worth retrying. */
  readonly containersToRetry = new Set<string>()
  readonly #deps: ContainerMetadataSyncDeps
  readonly #labelOrigins: ContainerLabelStore
  /**
   * For each container that was sent a stop signal, the time until which it counts as stopping. This has to be
   * remembered, because Docker reports the signal only as an event, not in the container's state.
   */
  readonly #stoppingUntil = new Map<string, Millis>()
  /**
   * For each container that we are currently asking Docker about, the state changes that have arrived since we sent
   * the request.
   */
  readonly #changesDuringInspect = new Map<string, Partial<InspectedContainer>>()
  /** Not needed with `isolate: off`. */
  readonly #members: NetworkMembers | undefined
  /** Needed only with `shareLabels`. */
  readonly #borrowers: Borrowers | undefined

  constructor(deps: ContainerMetadataSyncDeps) {
    this.#deps = deps
    this.#labelOrigins = new ContainerLabelStore(containerLabelsFilePath(deps.stateDir))
    const isolates = deps.agentControl.view().isolate !== undefined
    this.#members = isolates
      ? new NetworkMembers(deps.reportProblem, (id) => this.#workloadOf(id))
      : undefined
    this.#borrowers =
      deps.agentControl.view().sharedLabels &&
      new Borrowers({
        describe: (container, labelled) =>
          this.#withRun(container, { ...labelled, name: container.name }),
        leasedAddressesOf: (id) =>
          (this.index.byId(id)?.endpoints ?? [])
            .flatMap((each) => this.#leasesOf(each))
            .map(({ address }) => address),
        onChange: (all) => deps.onBorrowersChange?.(all),
      })
  }

  get hasStoredAccessLabel(): boolean {
    return this.#labelOrigins.ids.some((id) => {
      const { labels = [], imageLabels = [] } = this.#labelOrigins.labelsOf(id) ?? {}
      return [...labels, ...imageLabels].some(([key]) => accessLabelKeys.includes(key))
    })
  }

  async syncAllContainers(): Promise<void> {
    const { engine, agentControl } = this.#deps
    const running = await engine.runningContainers()
    const ids = running.map(({ id }) => id)
    this.index.keepOnly(ids)
    this.#members?.keepOnly(ids)
    this.containersToRetry.clear()
    await this.#markMissedStops(running.flatMap(({ endpoints }) => endpoints))
    // Members come first, so that no owner loses their labels for a moment.
    const { members = [], others = [] } = Object.groupBy(running, ({ networkOwner }) =>
      networkOwner ? 'members' : 'others',
    )
    for (const { id, endpoints, networkOwner } of [...members, ...others]) {
      const isOurs = endpoints.some((each) => this.#leasesOf(each).length > 0)
      const isBorrower = this.#borrowers && borrowsNetwork({ networkOwner, endpoints })
      if (isOurs || isBorrower || agentControl.view().names || (networkOwner && this.#members))
        await this.syncContainer(id)
    }
    this.#borrowers?.handleListed(ids)
  }

  /** Deletes the stored labels of containers that were removed while the agent was not watching Docker's events. */
  async pruneStoredLabels(): Promise<void> {
    for (const id of this.#labelOrigins.ids.filter((each) => !this.index.byId(each))) {
      try {
        if (!(await ignoreNotFound(this.#deps.engine.inspectContainer(id))))
          this.#labelOrigins.delete(id)
      } catch (thrown) {
        if (!isDockerErrorResponse(thrown)) throw thrown
      }
    }
  }

  /** Resolves once all pending state has been written to disk. */
  close(): Promise<void> {
    return this.#labelOrigins.lastWrite
  }

  /** Closes the owner of a new container's network before the container starts. */
  async syncCreatedMember(id: string): Promise<void> {
    const { engine } = this.#deps
    const container = this.#members && (await engine.inspectContainer(id).catch(() => undefined))
    // After a failure, the labels arrive with the container's start.
    if (container?.networkOwner) await this.syncContainer(id)
  }

  /** Inspects a container and updates its leases. Resolves with true if it is running. */
  async syncContainer(id: string): Promise<boolean> {
    this.containersToRetry.delete(id)
    const changes = {}
    this.#changesDuringInspect.set(id, changes)
    try {
      return await this.#inspectAndUpdateLeases(id, changes)
    } catch (thrown) {
      if (!isDockerErrorResponse(thrown)) throw thrown
      this.containersToRetry.add(id)
      return false
    } finally {
      if (this.#changesDuringInspect.get(id) === changes) this.#changesDuringInspect.delete(id)
    }
  }

  /**
   * Names a container that is still starting. Docker answers no question about the container until it runs, but the
   * network already lists its name and addresses.
   */
  async syncStartingContainer({ id, network }: Record<'id' | 'network', string>): Promise<void> {
    const { engine, agentControl } = this.#deps
    // After a failure, the name arrives with the rest of the container's description.
    const attached = await engine.attachedContainers(network).catch(() => [])
    const container = attached.find((each) => each.id === id)
    if (!container || this.index.byId(id)) return
    const naming = toDnsNames([container.name])
    // Isolation takes these names as exact, so a name that DNS spells differently has to wait.
    if (naming?.names[0] !== container.name) return
    await Promise.all(
      this.#leasesOf(container).map(({ attachment, address }) =>
        agentControl.command({ type: 'describe', attachment, address, details: { naming } }),
      ),
    )
  }

  async handleNetworkDisconnect(id: string, network: string): Promise<void> {
    await this.#describeAgain(this.index.disconnect(id, network))
  }

  async #describeAgain(container: InspectedContainer | undefined): Promise<void> {
    const labelled = container && this.#storedWorkloadOf(container)
    if (labelled) await this.#storeMetadataInLeases(container, labelled)
  }

  /**
   * Marks a container as stopped without querying Docker. If dockerd is shutting down, a query would make systemd start
   * it again.
   */
  async markStopped(id: string): Promise<void> {
    this.containersToRetry.delete(id)
    this.#stoppingUntil.delete(id)
    await this.handleStateChange(id, { isRunning: false })
  }

  async handleContainerRemoved(id: string): Promise<void> {
    this.index.remove(id)
    this.#borrowers?.delete(id)
    this.#changesDuringInspect.delete(id)
    await this.markStopped(id)
    this.#labelOrigins.delete(id)
    await this.#describeAgain(this.index.byId(this.#members?.delete(id) ?? ''))
  }

  async handleStateChange(id: string, state: Partial<InspectedContainer>): Promise<void> {
    Object.assign(this.#changesDuringInspect.get(id) ?? {}, state)
    this.#borrowers?.changeState(id, state)
    const before = this.index.byId(id)
    const labelled = before && this.#storedWorkloadOf(before)
    if (!labelled || !isReadinessTracked(labelled)) return
    const container = { ...before, ...state }
    this.index.set(container)
    await this.#storeMetadataInLeases(container, labelled)
  }

  async handleSignal(id: string, signal: number): Promise<void> {
    const container = this.index.byId(id) ?? this.#borrowers?.byId(id)
    if (!container || (signal !== container.stop.signal && signal !== sigkill)) return
    this.#markStopping(container)
    await this.handleStateChange(id, {})
  }

  async drain(id: string, durationMs: number): Promise<void> {
    if (durationMs > 0) this.#stoppingUntil.set(id, this.#deps.clock.now() + durationMs)
    else this.#stoppingUntil.delete(id)
    await this.handleStateChange(id, {})
  }

  async expireStopSignals(): Promise<void> {
    for (const [id, until] of this.#stoppingUntil) {
      if (this.#deps.clock.now() < until) continue
      this.#stoppingUntil.delete(id)
      await this.handleStateChange(id, {})
    }
  }

  /** Ends the sharing of containers that have stopped while the agent was not watching. Their leases last longer. */
  async #markMissedStops(running: readonly DockerEndpoint[]): Promise<void> {
    const { agentControl } = this.#deps
    const { ipam, sharedLabels } = agentControl.view()
    if (!sharedLabels) return
    const inUse = new Set(running.flatMap((endpoint) => this.#leasesOf(endpoint)))
    for (const lease of ipam.leases()) {
      const { attachment, address, workload } = lease
      if (!workload?.sharedLabels || inUse.has(lease)) continue
      const details = { workload: { ...workload, state: 'stopping' } } as const
      await agentControl.command({ type: 'describe', attachment, address, details })
    }
  }

  #markStopping({ id, stop }: InspectedContainer): void {
    this.#stoppingUntil.set(id, this.#deps.clock.now() + stop.timeoutMs + stopSignalIgnoredAfterMs)
  }

  async #inspectAndUpdateLeases(
    id: string,
    changes: Partial<InspectedContainer>,
  ): Promise<boolean> {
    const answer = await ignoreNotFound(this.#deps.engine.inspectContainer(id))
    if (!answer) return false
    const isOutdated = () => this.#changesDuringInspect.get(id) !== changes
    if (isOutdated()) return answer.isRunning
    const container = this.#withKnownState(answer)
    this.index.set(container)
    const { name, networkOwner, isRunning, endpoints } = container
    if (endpoints.some((each) => this.#leasesOf(each).length > 0)) {
      const labelled = await this.#separateLabelsByOrigin(container)
      if (isOutdated()) return isRunning
      const latest = { ...container, ...changes }
      this.index.set(latest)
      await this.#storeMetadataInLeases(latest, labelled)
    } else if (borrowsNetwork(container) && (this.#borrowers || (networkOwner && this.#members))) {
      const labelled = await this.#separateLabelsByOrigin(container)
      if (isOutdated()) return isRunning
      this.#borrowers?.set({ ...container, ...changes }, labelled)
      if (!networkOwner || !this.#members) return isRunning
      this.#members.set(id, { ...labelled, name, networkOwner })
      await this.#describeAgain(this.index.byId(this.#members.ownerOf(id)))
    }
    return isRunning
  }

  /**
   * Supplements Docker's description of a container with what the agent has seen since the container started, such as
   * a stop signal.
   */
  #withKnownState(container: InspectedContainer): InspectedContainer {
    const { id, startedAt, health } = container
    const indexed = this.index.byId(id) ?? this.#borrowers?.byId(id)
    if (indexed?.startedAt !== startedAt) this.#stoppingUntil.delete(id)
    const stored = this.#storedWorkloadOf(container)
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
  async #separateLabelsByOrigin(container: InspectedContainer): Promise<WorkloadLabels> {
    const { sharedLabels } = this.#deps.agentControl.view()
    const { selected = [], others = [] } = Object.groupBy(container.labels, (label) =>
      sharedLabels?.selects(label) ? 'selected' : 'others',
    )
    if (container.labels.size === 0) return {}
    const { id, labels } = container
    const inherited = this.#labelOrigins.labelsOf(id)?.inheritedKeys
    // A container's labels never change, so the first comparison holds for all its life.
    const image = inherited
      ? new Map([...labels].filter(([key]) => inherited.includes(key)))
      : await ignoreNotFound(this.#deps.engine.imageLabels(container.image))
    const known = image
      ? workloadLabelsOf(container, image)
      : (this.#labelOrigins.labelsOf(id) ?? this.#storedWorkloadOf(container))
    const all = withSharedLabels(
      known ?? workloadLabelsOf(container, undefined),
      { selected, others },
      image,
    )
    const inheritedKeys =
      image && [...labels.keys()].filter((key) => image.get(key) === labels.get(key))
    if (known) this.#labelOrigins.set(id, all, inheritedKeys)
    return all
  }

  async #storeMetadataInLeases(
    container: InspectedContainer,
    labelled: WorkloadLabels,
  ): Promise<void> {
    const { agentControl, onMetadataStored } = this.#deps
    const others = container.endpoints.filter((each) => this.#leasesOf(each).length === 0)
    const sideAddresses = others.flatMap(({ addresses }) => addresses.filter(Boolean))
    for (const endpoint of container.endpoints) {
      const facts = withMemberLabels(
        dockerWorkload(container, labelled, { ...endpoint, sideAddresses }),
        this.#members?.of(container.id) ?? [],
      )
      const workload = this.#withRun(container, facts)
      const details = { workload, naming: containerDnsNames(workload) }
      for (const { attachment, address } of this.#leasesOf(endpoint)) {
        await agentControl.command({ type: 'describe', attachment, address, details })
        onMetadataStored(address.text)
      }
    }
    this.#members?.updateReport()
    this.#borrowers?.report()
  }

  /** Adds the state of the container's present run, if a feature needs that. */
  #withRun(container: InspectedContainer, facts: Workload): Workload {
    if (!isReadinessTracked(facts)) return facts
    return createWorkload({
      ...facts,
      state: notReadyReasonOf(container, { isStopping: this.#stoppingUntil.has(container.id) }),
      startedAt: container.startedAt,
      ...(facts.sharedLabels && {
        ports: container.ports,
        health: container.hasHealthCheck ? container.health : '',
        bootId: this.#deps.bootId,
      }),
    })
  }

  #workloadOf(id: string): Workload | undefined {
    const container = this.index.byId(id)
    return container && this.#storedWorkloadOf(container)
  }

  #storedWorkloadOf({ endpoints }: InspectedContainer): Workload | undefined {
    return endpoints.flatMap((each) => this.#leasesOf(each)).find(({ workload }) => workload)
      ?.workload
  }

  /**
   * Returns an endpoint's leases. The MAC address distinguishes the container from an earlier one with the same IP
   * address.
   */
  #leasesOf({ addresses, mac }: Pick<DockerEndpoint, 'addresses' | 'mac'>): Lease[] {
    const { ipam } = this.#deps.agentControl.view()
    return addresses
      .flatMap((text) => parseAddress(text) ?? [])
      .flatMap((address) => ipam.at(address) ?? [])
      .filter((lease) => mayBeDockerLease(lease) && (lease.mac === '' || lease.mac === mac))
  }
}

export const mayBeDockerLease = (lease: Pick<Lease, 'attachment'>): boolean =>
  lease.attachment.door === 'docker' || isPlaceholderLease(lease)
