/**
 * Tracks the hosts that an orchestrator such as Kubernetes knows. This inventory is only a hint: membership and routes
 * come from the nodes' signed records.
 */

import { isSubnetOfPool, type Pool } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { NodeId } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { DiscoveredHost, InventoryHost } from '../vocabulary/event.ts'

const seedsMax = 5

export class HostInventory {
  readonly #context: AgentContext
  readonly #records: RecordMap
  /** Called when the orchestrator has deleted hosts. */
  readonly #onHostsDeleted: () => void
  /**
   * The hosts that the orchestrator (such as Kubernetes) lists, keyed and sorted by name. Undefined until its first
   * list arrives.
   */
  #hosts: ReadonlyMap<string, InventoryHost> | undefined
  #addresses: ReadonlySet<string> = new Set()
  #subnets: ReadonlySet<string> = new Set()
  /**
   * When each cluster member was removed from the orchestrator's list of hosts. A member that was never on the list
   * does not count as removed, because it may run outside the orchestrator.
   */
  #deletedAt: ReadonlyMap<NodeId, Millis> = new Map()

  constructor(context: AgentContext, records: RecordMap, onHostsDeleted: () => void) {
    this.#context = context
    this.#records = records
    this.#onHostsDeleted = onHostsDeleted
  }

  handleHostList(hosts: readonly InventoryHost[]): void {
    const sorted = hosts.toSorted((a, b) => (a.name < b.name ? -1 : 1))
    const byName = new Map(sorted.map((host) => [host.name, host]))
    const deletedAt = new Map<NodeId, Millis>()
    for (const { origin, name } of this.#records.records()) {
      const at = this.#hosts?.has(name) ? this.#context.now : this.#deletedAt.get(origin)
      if (at !== undefined && !byName.has(name)) deletedAt.set(origin, at)
    }
    this.#hosts = byName
    this.#addresses = new Set(hosts.flatMap(({ addresses }) => addresses))
    this.#subnets = new Set(hosts.flatMap(({ subnets }) => subnets.map(({ text }) => text)))
    this.#deletedAt = deletedAt
    this.#context.wake('claims')
    if (deletedAt.size > 0) this.#onHostsDeleted()
  }

  /** True while this node is waiting for the orchestrator's first list of hosts. */
  get isAwaitingFirstList(): boolean {
    return this.#context.config.hasInventory === true && this.#hosts === undefined
  }

  hasAddress(text: string): boolean {
    return this.#addresses.has(text)
  }

  isAssigned({ text }: Prefix): boolean {
    return this.#subnets.has(text)
  }

  deletedAt(node: NodeId): Millis | undefined {
    return this.#deletedAt.get(node)
  }

  /** Returns this host's subnet within `pool`, as assigned by the orchestrator (such as Kubernetes). */
  assignedSubnet(pool: Pool): Prefix | undefined {
    return this.#hosts
      ?.get(this.#context.config.name)
      ?.subnets.find((each) => isSubnetOfPool(pool, each))
  }

  /**
   * Returns the hosts to dial in order to join the cluster. In a new cluster all nodes choose the same hosts, so that
   * they find each other.
   */
  seeds(): DiscoveredHost[] {
    const serving = this.pickServingHosts()
    if (serving.length > 0) return serving
    return this.#firstHostsAsSeeds([
      ...this.#otherHostsInState('ready'),
      ...this.#otherHostsInState('unready'),
    ])
  }

  /**
   * Returns a few hosts that already serve containers. To spread the load, each node picks the hosts whose names sort
   * just after its own.
   */
  pickServingHosts(except: ReadonlySet<string> = new Set()): DiscoveredHost[] {
    const hosts = this.#otherHostsInState('serving').filter(({ name }) => !except.has(name))
    const before = hosts.filter(({ name }) => name < this.#context.config.name)
    return this.#firstHostsAsSeeds([...hosts.slice(before.length), ...before])
  }

  #otherHostsInState(wanted: InventoryHost['state']): InventoryHost[] {
    const hosts = [...(this.#hosts?.values() ?? [])]
    return hosts.filter(({ name, state }) => state === wanted && name !== this.#context.config.name)
  }

  #firstHostsAsSeeds(hosts: readonly InventoryHost[]): DiscoveredHost[] {
    const { port } = this.#context.config
    const addresses = hosts.flatMap((host) => host.addresses.slice(0, 1))
    return addresses.slice(0, seedsMax).map((address) => ({ address, port, isListed: true }))
  }
}
