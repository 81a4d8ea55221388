/** Remembers which of this host's containers are attached to the bridge, and which pass their TCP readiness checks. */

import type { Lease } from '../../../core/addresses/lease.ts'
import { type Address, includesAddress } from '../../../core/ip/address.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import type { DeclaredNetworksView } from '../../offers.ts'
import type { ServiceListing } from './listing.ts'
import { type ContainerCheckResults, createTcpReadinessCheck } from './local-service-containers.ts'

export interface ObservedBridgeState {
  readonly mac: string
  /** The MAC addresses of containers that had a lease when the agent started but are not on the bridge. */
  readonly absent: readonly string[]
}

type Copies = Pick<DeclaredNetworksView, 'isSuperseded' | 'superseded'>

export class ContainerObservations {
  /**
   * The latest results of checking each container's TCP port and its presence on the bridge. Each update creates a new
   * object, so callers can use it as a cache key.
   */
  checkResults = this.#createCheckResults()
  bridge: ObservedBridgeState
  readonly #context: AgentContext
  /**
   * The backend addresses that were ready before the agent restarted. Each counts as ready until it is checked again.
   */
  readonly #previouslyReady: readonly Address[]
  #copies: Copies | undefined
  #superseded: Copies['superseded'] | undefined
  #openPorts: ReadonlyMap<string, boolean> = new Map()

  constructor(
    context: AgentContext,
    bridge: ObservedBridgeState,
    stored: readonly ServiceListing[],
  ) {
    this.#context = context
    this.bridge = bridge
    this.#previouslyReady = stored
      .flatMap(({ containers }) => containers.flatMap(({ backends }) => backends))
      .flatMap(({ address, unready }) => (unready ? [] : address))
  }

  handleBridgeRead(bridge: ObservedBridgeState): void {
    this.bridge = bridge
    this.checkResults = this.#createCheckResults()
  }

  handlePortsChecked(open: ReadonlyMap<string, boolean>): void {
    this.#openPorts = open
    this.checkResults = this.#createCheckResults()
  }

  /** Returns true if other containers are superseded than before. */
  updateCopies(copies: Copies | undefined): boolean {
    if (!copies || copies.superseded === this.#superseded) return false
    this.#copies = copies
    this.#superseded = copies.superseded
    this.checkResults = this.#createCheckResults()
    return true
  }

  #createCheckResults(): ContainerCheckResults {
    return {
      isSuperseded: (lease) => this.#copies?.isSuperseded(lease) ?? false,
      isPortOpen: (lease, port) =>
        this.#openPorts.get(createTcpReadinessCheck(lease, port).key) ??
        (this.#predatesStart(lease) && includesAddress(this.#previouslyReady, lease.address)),
      isAbandoned: (lease) => this.#predatesStart(lease) && this.bridge.absent.includes(lease.mac),
    }
  }

  #predatesStart({ sinceMs }: Lease): boolean {
    const { now, wallMs, startedAt } = this.#context
    return sinceMs < wallMs - (now - startedAt)
  }
}
