/** Asks Docker's API for the names of containers, which its requests for addresses lack. */

import { isFound, type Lease } from '../../core/addresses/lease.ts'
import { type Backoff, backoffMs } from '../../core/backoff.ts'
import type { Trouble } from '../../core/event.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { containerNaming } from '../../core/names/naming.ts'
import type { Millis } from '../../core/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Door } from '../../ports/door.ts'
import type { Operator } from '../../ports/operator.ts'
import { troubleReporter } from '../../ports/trouble-reporter.ts'
import { type Endpoint, type Engine, EngineError } from './engine.ts'

export interface ContainerNamesParts {
  readonly engine: Pick<Engine, 'containers' | 'container' | 'changes'>
  readonly operator: Operator
  readonly clock: Clock
  readonly tell: (trouble: Trouble) => void
}

const backoff: Backoff = { minMs: 250, maxMs: 10_000 }
/** How long after its lease a container's lookups wait for its project. */
const patienceMs = 10_000

/** Connects only once Docker has a lease, because a connection starts a dockerd that systemd keeps waiting. */
export class ContainerNames implements Door {
  readonly #parts: ContainerNamesParts
  readonly #trouble: (thrown: unknown) => void
  readonly #stopWatching: () => void
  /** The leases that Docker has not told about, by address: until when their lookups wait. */
  readonly #unnamed = new Map<string, Millis>()
  #connection: AbortController | undefined
  #cancelRetry: (() => void) | undefined
  #hasListed = false
  #failures = 0
  #isClosed = false

  constructor(parts: ContainerNamesParts) {
    const { operator, tell } = parts
    this.#parts = parts
    this.#trouble = troubleReporter(tell, { code: 'docker-names-missing', subject: 'Docker' })
    this.#stopWatching = operator.watch((note) => {
      if (note.code === 'lease-released') this.#unnamed.delete(note.address)
      if (note.code !== 'lease-granted' || !mayBeDockers({ attachment: note })) return
      const address = parseAddress(note.address)
      const lease = address && operator.view().ipam.at(address)
      if (lease) this.#expect(lease)
      // No event tells of a container that the agent has found on its bridge.
      if (note.door !== 'docker' && this.#hasListed) this.#connection?.abort()
      this.#connect()
    })
    const leases = operator.view().ipam.leases().filter(mayBeDockers)
    for (const lease of leases) if (!lease.naming) this.#expect(lease)
    if (leases.length > 0) this.#connect()
  }

  isUnnamed(address: string): boolean {
    const until = this.#failures === 0 ? this.#unnamed.get(address) : undefined
    return until !== undefined && this.#parts.clock.now() < until
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#stopWatching()
    this.#cancelRetry?.()
    this.#connection?.abort()
  }

  /** Without a hardware address, the lease may belong to no container. */
  #expect({ address, mac }: Lease): void {
    if (mac !== '') this.#unnamed.set(address.text, this.#parts.clock.now() + patienceMs)
  }

  #connect(): void {
    if (this.#connection?.signal.aborted === false) return
    const connection = new AbortController()
    this.#cancelRetry?.()
    this.#connection = connection
    this.#hasListed = false
    this.#follow(connection).catch((thrown) => this.#failed(connection, thrown))
  }

  async #follow(connection: AbortController): Promise<never> {
    const { engine } = this.#parts
    const changes = await engine.changes(connection.signal)
    const running = await engine.containers()
    this.#hasListed = true
    for (const { id, endpoints } of running) {
      if (endpoints.some((each) => this.#leasesOf(each).length > 0)) await this.#name(id)
    }
    this.#failures = 0
    this.#trouble(undefined)
    // Docker answers about a container only once it has started, which must not hold up the others.
    for await (const id of changes)
      this.#name(id).catch((thrown) => this.#failed(connection, thrown))
    throw new Error('Docker closed the connection')
  }

  #failed(connection: AbortController, thrown: unknown): void {
    if (this.#isClosed || connection.signal.aborted) return
    connection.abort()
    this.#failures += 1
    this.#retry(thrown)
  }

  #retry(thrown: unknown): void {
    const { clock } = this.#parts
    if (this.#unnamed.size === 0) {
      this.#failures = 0
      return this.#trouble(undefined)
    }
    // One failure may be a restart of Docker.
    if (this.#failures > 1) this.#trouble(thrown)
    const at = clock.now() + backoffMs(backoff, this.#failures)
    this.#cancelRetry = clock.schedule(at, () =>
      this.#unnamed.size > 0 ? this.#connect() : this.#retry(undefined),
    )
  }

  async #name(id: string): Promise<void> {
    const { engine, operator } = this.#parts
    const container = await engine.container(id).catch((thrown) => {
      // The container has been removed meanwhile.
      if (thrown instanceof EngineError && thrown.code === 'docker-refused') return undefined
      throw thrown
    })
    for (const endpoint of container?.endpoints ?? []) {
      const naming = container && containerNaming({ ...container, aliases: endpoint.aliases })
      for (const { attachment, address } of this.#leasesOf(endpoint)) {
        if (naming) await operator.command({ type: 'name', attachment, address, naming })
        this.#unnamed.delete(address.text)
      }
    }
  }

  /** The hardware address tells a container from an earlier one with the same address. */
  #leasesOf({ addresses, mac }: Endpoint): Lease[] {
    const { ipam } = this.#parts.operator.view()
    return addresses
      .flatMap((text) => parseAddress(text) ?? [])
      .flatMap((address) => ipam.at(address) ?? [])
      .filter((lease) => mayBeDockers(lease) && (lease.mac === '' || lease.mac === mac))
  }
}

const mayBeDockers = (lease: Pick<Lease, 'attachment'>): boolean =>
  lease.attachment.door === 'docker' || isFound(lease)
