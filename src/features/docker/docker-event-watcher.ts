/**
 * Watches Docker through its API for as long as dockerd runs, and checks its containers and networks against the
 * agent's state.
 */

import type { Lease } from '../../core/addresses/lease.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { type Backoff, backoffMs } from '../../core/step/backoff.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import type { Borrower, DockerContainer, DockerContainersView } from '../offers.ts'
import type { ContainerIndex } from './container-index.ts'
import { ContainerMetadataSync, mayBeDockerLease } from './container-metadata-sync.ts'
import type { DockerClient, DockerEvent, TimedDockerEvent } from './docker-client.ts'
import { DockerHealthMonitor } from './docker-health-monitor.ts'
import type { UnresponsiveAddressFinder } from './driver.ts'
import { releaseStaleLeases } from './stale-leases.ts'
import { hasWorkloadLabels } from './workload.ts'

export interface DockerWatchDeps
  extends Pick<DaemonContext, 'agentControl' | 'effects' | 'clock' | 'reportProblem' | 'bootId'> {
  readonly engine: DockerClient
  /** Returns an identifier of the running dockerd, or an empty string if none is running. */
  readonly identifyDockerd: () => Promise<string>
  /** The name under which Docker knows the agent's IPAM driver. */
  readonly driver: string
  readonly stateDir: string
  readonly findUnresponsive: UnresponsiveAddressFinder
  readonly onBorrowersChange?: (borrowers: readonly Borrower[]) => void
  readonly observers?: readonly DockerObserver[] | undefined
}

/** Lets another feature follow Docker over the watcher's connection. A rejection makes the watcher connect again. */
export interface DockerObserver {
  /** Events follow once this has resolved. */
  handleConnected(engine: DockerClient): Promise<void>
  handleEvent(event: DockerEvent): Promise<void>
  handleDisconnected(): void
}

declare module '../../ports/offers.ts' {
  interface ApisOfferedByFeatures {
    dockerObservers?: readonly DockerObserver[]
  }
}

const backoff: Backoff = { minMs: 250, maxMs: 10_000 }
const pollMs = 2_000
/** An event that seems older than this comes from a clock that has been set back. */
const replayedEventAgeMsMax = 60_000
/**
 * How long to wait before reconnecting after dockerd has closed the connection. dockerd is probably shutting down, so
 * this gives it time to finish.
 */
const reconnectAfterCloseMs = 30_000
/**
 * The longest time that a new container's DNS queries are delayed while the agent waits for its names and labels from
 * Docker.
 */
const metadataTimeoutMs = 10_000

/**
 * Follows Docker's events.
 *
 * With socket activation, any connection restarts a dockerd that the operator has stopped. This class therefore
 * connects only while dockerd is running, and sends no queries when containers exit.
 */
export class DockerEventWatcher implements ClosableListener, DockerContainersView {
  readonly #deps: DockerWatchDeps
  readonly #metadata: ContainerMetadataSync
  readonly #index: ContainerIndex
  readonly #health: DockerHealthMonitor
  readonly #reportProblem: (thrown: unknown) => void
  readonly #unsubscribe: () => void
  readonly #pollLoop: ReturnType<typeof runRepeatedly>
  /**
   * The leased addresses for which Docker has not yet reported a container, each with a deadline. A DNS query from one
   * of these addresses waits until Docker reports the container or the deadline passes.
   */
  readonly #awaitingMetadata = new Map<string, Millis>()
  /**
   * The inspections of containers that are in flight. A DNS query from an unknown address waits for them, because a response
   * may reveal which container sent the query. `until` is the deadline for that wait.
   */
  readonly #pendingReads = new Set<{ readonly until: Millis }>()
  readonly #listeners: (() => void)[] = []
  #connection: AbortController | undefined
  #hasListed = false
  #hasEverListed = false
  #version: string | undefined
  /** Which dockerd process we last tried to connect to, and the earliest time to try again. */
  #lastAttempt = { instance: '', retryAt: 0 }
  /** True if Docker has requested an address but has not yet reported which container uses it. */
  #isContainerExpected = false
  /**
   * The id of the last container created without Compose or starling labels. Only this container gets its name before
   * it runs, because each early lookup makes Docker list the whole network.
   */
  #newestPlainContainer: string | undefined
  #failures = 0
  #isClosed = false

  constructor(deps: DockerWatchDeps) {
    const { agentControl, clock, reportProblem } = deps
    this.#deps = deps
    this.#metadata = new ContainerMetadataSync({
      ...deps,
      onMetadataStored: (address) => {
        if (this.#awaitingMetadata.delete(address)) this.#announceChange()
      },
      onIndexChange: this.#announceChange,
    })
    this.#index = this.#metadata.index
    this.#health = new DockerHealthMonitor(deps)
    // Report missing container names only if the agent serves DNS. Otherwise the names are only used for display.
    this.#reportProblem = createProblemReporter(
      agentControl.view().names ? reportProblem : () => undefined,
      {
        code: 'docker-names-missing',
        subject: 'Docker',
      },
    )
    this.#unsubscribe = deps.effects.subscribe({
      'lease-granted': ({ lease }) => this.#handleLeaseGranted(lease),
      'lease-released': ({ lease }) => this.#awaitingMetadata.delete(lease.address.text),
      'bridge-configured': () => this.#health.checkNetwork(),
    })
    const leases = agentControl.view().ipam.leases().filter(mayBeDockerLease)
    for (const lease of leases) if (!lease.workload) this.#holdDnsQueries(lease)
    this.#pollLoop = runRepeatedly(clock, () => this.#poll().then(() => pollMs))
  }

  get hasStoredAccessLabel(): boolean {
    return this.#metadata.hasStoredAccessLabel
  }

  get containers(): readonly DockerContainer[] | undefined {
    return this.#hasEverListed ? this.#index.all : undefined
  }

  get pendingAddresses(): string[] {
    const now = this.#deps.clock.now()
    if (this.#failures > 0) return []
    return [...this.#awaitingMetadata].flatMap(([address, until]) => (now < until ? address : []))
  }

  get isPending(): boolean {
    const now = this.#deps.clock.now()
    const isReading = this.#pendingReads.values().some(({ until }) => now < until)
    return (this.#failures === 0 && isReading) || this.pendingAddresses.length > 0
  }

  readonly drain = (id: string, durationMs: number): Promise<void> =>
    this.#metadata.drain(id, durationMs)

  subscribe(listener: () => void): void {
    this.#listeners.push(listener)
  }

  readonly #announceChange = (): void => {
    for (const listener of this.#listeners) listener()
  }

  /** Docker loads br_netfilter at each start before version 27.3. Also true while its version is unknown. */
  async mayLoadBridgeNetfilter(): Promise<boolean> {
    if (this.#isConnected)
      this.#version ??= await this.#deps.engine.version().catch(() => undefined)
    const [major = 0, minor = 0] = this.#version?.split('.').map(Number) ?? []
    return major < 27 || (major === 27 && minor < 3)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#unsubscribe()
    this.#connection?.abort()
    await this.#pollLoop.stop()
    await this.#metadata.close()
  }

  #handleLeaseGranted({ address, attachment }: Lease): void {
    if (!mayBeDockerLease({ attachment })) return
    const lease = this.#deps.agentControl.view().ipam.at(address)
    if (lease) this.#holdDnsQueries(lease)
    if (attachment.door === 'docker') this.#isContainerExpected ||= !this.#isConnected
    // Force a reconnection to Docker, which lists all containers again, to learn which container has the address. No
    // Docker event will tell us, because Docker did not request this lease: the agent found the address in use on its
    // bridge.
    else if (this.#isConnected) this.#connection?.abort()
    this.#lastAttempt.retryAt = 0
    void this.#poll()
  }

  /**
   * Holds back DNS queries from a leased address until Docker reports which container has the address. Skips a lease
   * without a MAC address, because it may not belong to a container.
   */
  #holdDnsQueries({ address, mac }: Lease): void {
    if (mac !== '')
      this.#awaitingMetadata.set(address.text, this.#deps.clock.now() + metadataTimeoutMs)
    this.#announceChange()
  }

  get #isConnected(): boolean {
    return this.#connection?.signal.aborted === false
  }

  async #poll(): Promise<void> {
    if (this.#isConnected) return this.#retryFailedReads()
    const instance = await this.#deps.identifyDockerd()
    if (this.#awaitingMetadata.size === 0) {
      this.#isContainerExpected = false
      this.#reportProblem(undefined)
    }
    if (this.#isConnected || this.#isClosed || (instance === '' && !this.#isContainerExpected))
      return
    if (
      instance === this.#lastAttempt.instance &&
      this.#deps.clock.now() < this.#lastAttempt.retryAt
    )
      return
    const connection = new AbortController()
    connection.signal.addEventListener('abort', () => {
      for (const observer of this.#deps.observers ?? []) observer.handleDisconnected()
    })
    this.#connection = connection
    this.#lastAttempt = { instance, retryAt: 0 }
    this.#hasListed = false
    this.#version = undefined
    this.#watchEvents(connection).catch((thrown) => this.#handleFailure(connection, thrown))
  }

  #retryFailedReads(): void {
    const connection = this.#connection
    if (!connection) return
    void this.#metadata.expireStopSignals()
    for (const id of [...this.#metadata.containersToRetry])
      this.#metadata.syncContainer(id).catch((thrown) => this.#handleFailure(connection, thrown))
  }

  async #watchEvents(connection: AbortController): Promise<never> {
    const { signal } = connection
    const failed = (thrown: unknown) => this.#handleFailure(connection, thrown)
    const changes = await this.#subscribeAndList(signal)
    this.#hasListed = true
    this.#hasEverListed = true
    this.#announceChange()
    this.#isContainerExpected = false
    this.#failures = 0
    this.#reportProblem(undefined)
    await this.#health.handleConnected()
    const { observers = [], engine } = this.#deps
    await Promise.all(observers.map((observer) => observer.handleConnected(engine)))
    this.#metadata.pruneStoredLabels().catch(failed)
    releaseStaleLeases({ ...this.#deps, signal }).catch(failed)
    // Handle events concurrently, because inspecting a container blocks until it has started.
    for await (const change of changes) {
      if (!this.#isAboutEarlierRun(change)) this.#handleEvent(change).catch(failed)
      for (const observer of observers) observer.handleEvent(change).catch(failed)
    }
    throw new Error('Docker closed the connection')
  }

  /** Reads the running containers, and returns a stream of Docker events for later changes. */
  async #subscribeAndList(signal: AbortSignal): Promise<AsyncIterable<TimedDockerEvent>> {
    const changes = await this.#deps.engine.streamEvents(signal)
    await this.#metadata.syncAllContainers()
    return changes
  }

  /** The stream begins with events from before the listing. If a container has restarted since, it has not stopped. */
  #isAboutEarlierRun(event: TimedDockerEvent): boolean {
    if (event.type === 'networks' || event.type === 'created' || event.type === 'container')
      return false
    const beforeStartMs =
      Date.parse(this.#index.byId(event.id)?.startedAt ?? '') - (event.atMs ?? Number.NaN)
    return beforeStartMs > 0 && beforeStartMs < replayedEventAgeMsMax
  }

  async #handleEvent(change: DockerEvent): Promise<void> {
    switch (change.type) {
      case 'created':
        if (!hasWorkloadLabels(change.labels)) this.#newestPlainContainer = change.id
        if (change.labels.has('starling.allow')) await this.#metadata.syncCreatedMember(change.id)
        return
      case 'container':
        await Promise.all([this.#nameEarly(change), this.#readContainer(change.id)])
        return
      case 'disconnected':
        return this.#metadata.handleNetworkDisconnect(change.id, change.network)
      case 'stopped':
        return this.#metadata.markStopped(change.id)
      case 'state':
        return this.#metadata.handleStateChange(change.id, change.state)
      case 'signalled':
        return this.#metadata.handleSignal(change.id, change.signal)
      case 'removed':
        await this.#metadata.handleContainerRemoved(change.id)
        return this.#health.clearContainerDown(change.id)
      case 'networks':
        return this.#health.readNetworks()
      default:
        return change satisfies never
    }
  }

  #handleFailure(connection: AbortController, thrown: unknown): void {
    if (connection.signal.aborted) return
    connection.abort()
    // Count consecutive failures. A single failure is not reported, because Docker may be restarting.
    this.#failures = this.#hasListed ? 0 : this.#failures + 1
    const waitMs = this.#hasListed ? reconnectAfterCloseMs : backoffMs(backoff, this.#failures)
    this.#lastAttempt.retryAt = this.#deps.clock.now() + waitMs
    this.#health.handleDisconnected()
    if (this.#failures > 1 && this.#awaitingMetadata.size > 0) this.#reportProblem(thrown)
  }

  async #nameEarly({ id, joined }: Extract<DockerEvent, { type: 'container' }>): Promise<void> {
    const { ipam, names } = this.#deps.agentControl.view()
    if (!joined || !names || id !== this.#newestPlainContainer) return
    // Docker 29 tells the driver a container's name, and so needs no lookup.
    const awaited = [...this.#awaitingMetadata.keys()].flatMap((text) => parseAddress(text) ?? [])
    if (awaited.some((address) => !ipam.at(address)?.naming))
      await this.#metadata.syncStartingContainer({ id, network: joined })
  }

  async #readContainer(id: string): Promise<void> {
    const read = { until: this.#deps.clock.now() + metadataTimeoutMs }
    this.#pendingReads.add(read)
    this.#announceChange()
    try {
      if (await this.#metadata.syncContainer(id)) this.#health.clearContainerDown(id)
    } finally {
      this.#pendingReads.delete(read)
      this.#announceChange()
    }
  }
}
