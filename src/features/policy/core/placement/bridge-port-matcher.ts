/**
 * Pairs each container's network policy with the container's bridge port.
 *
 * Most containers are re-evaluated only when their leases, policy or port change. Containers that are waiting for
 * something, or have a problem, are re-evaluated on every update.
 */

import type { ContainerLeases } from '../../../../core/addresses/lease.ts'
import {
  type AddedAndRemovedItems,
  commonHeadAndTailLengths,
  diffByIdentity,
} from '../../../../core/step/diff-by-identity.ts'
import { isDeepEqual } from '../../../../core/step/equal.ts'
import { memoized } from '../../../../core/step/memoized.ts'
import type { Timer } from '../../../../core/step/timer.ts'
import type { AllowRule, ContainerNetworkPolicy } from '../allowed/network-policy.ts'
import { buildLocalContainer, type LocalContainer } from '../rules/rule-inputs.ts'
import type { AddressReuseGuard } from './address-reuse-guard.ts'
import type { ObservedBridgePort } from './bridge-ports.ts'

type ReuseGuard = Pick<AddressReuseGuard, 'update' | 'blockedUntil'>

export class BridgePortMatcher {
  /** All containers on this host. The array is replaced only when a container changes. */
  containers: readonly LocalContainer[] = []
  /**
   * The containers that have no bridge port, are temporarily blocked, or have a problem to report. They are in the
   * same order as `containers`.
   */
  unsettled: ReadonlySet<LocalContainer> = new Set()
  /** All bridge ports except the veths of containers that have a lease. */
  otherPorts: readonly ObservedBridgePort[] = []
  readonly #reuseGuard: ReuseGuard
  readonly #recheck: Pick<Timer, 'dueBy'>
  readonly #containerCache = new WeakMap<ContainerNetworkPolicy, LocalContainer>()
  readonly #byAddress = new Map<string, LocalContainer>()
  readonly #portsByName = new Map<string, ObservedBridgePort>()
  /** The number of address leases on each bridge port, by the port's interface name. */
  readonly #leasesOnPort = new Map<string, number>()
  /** The containers whose policy rules match on CIDR ranges (IP blocks). */
  readonly #containersWithIpBlocks = new Set<LocalContainer>()
  #containerLeases: readonly ContainerLeases[] = []
  #isolations: readonly ContainerNetworkPolicy[] = []
  #ports: readonly ObservedBridgePort[] = []
  /** True if any container's bridge port has changed since the last call to `update`. */
  #havePortsChanged = false

  /** This class sets the `recheck` timer when it needs another call to `update`. */
  constructor(reuseGuard: ReuseGuard, recheck: Pick<Timer, 'dueBy'>) {
    this.#reuseGuard = reuseGuard
    this.#recheck = recheck
  }

  get hasIpBlockRules(): boolean {
    return this.#containersWithIpBlocks.size > 0
  }

  containerAt(address: string): LocalContainer | undefined {
    return this.#byAddress.get(address)
  }

  /** True if the container's MAC address has changed since the container was matched with its bridge port. */
  hasMacChanged({ port }: LocalContainer): boolean {
    return port !== undefined && (this.#portsByName.get(port.name)?.mac ?? port.mac) !== port.mac
  }

  updatePorts(ports: readonly ObservedBridgePort[]): void {
    const { added, removed } = diffByIdentity(this.#ports, ports)
    this.#ports = ports
    for (const { name } of removed) this.#portsByName.delete(name)
    for (const port of added) this.#portsByName.set(port.name, port)
    this.#havePortsChanged ||= [...added, ...removed].some(({ name }) =>
      this.#leasesOnPort.has(name),
    )
  }

  /** True if any of these containers may not have been matched with a bridge port yet. */
  mayLackPorts(containerLeases: readonly ContainerLeases[]): boolean {
    if (this.#havePortsChanged) return true
    const { added } = diffByIdentity(this.#containerLeases, containerLeases)
    const unsettled = [...this.unsettled].map(({ leases }) => leases)
    return ![...added, ...unsettled].every((leases) => this.#havePorts(leases))
  }

  /**
   * Finds the bridge port of each local container. The arguments are parallel arrays, with one entry per container.
   */
  update(
    containerLeases: readonly ContainerLeases[],
    isolations: readonly ContainerNetworkPolicy[],
  ): void {
    const before = this.containers
    const ofLeases = commonHeadAndTailLengths(this.#containerLeases, containerLeases)
    const ofIsolations = commonHeadAndTailLengths(this.#isolations, isolations)
    const head = Math.min(ofLeases.head, ofIsolations.head)
    const tail = Math.min(ofLeases.tail, ofIsolations.tail)
    const unsettled = new Set<LocalContainer>()
    const after = isolations.map((isolation, at) => {
      const fromEnd = at - isolations.length
      const known = at < head ? before[at] : -fromEnd <= tail ? before.at(fromEnd) : undefined
      if (known && !this.#havePortsChanged && !this.unsettled.has(known)) return known
      const container = this.#matchToPort(containerLeases[at] as ContainerLeases, isolation)
      if (!this.#isSettled(container)) unsettled.add(container)
      return container
    })
    const change = diffByIdentity(before, after)
    if (change.added.length + change.removed.length > 0) this.containers = after
    this.#updateIndexes(change)
    this.#reuseGuard.update(change)
    this.unsettled = unsettled
    this.otherPorts = this.#ports.filter(
      ({ name, isVeth }) => !isVeth || !this.#leasesOnPort.has(name),
    )
    this.#containerLeases = containerLeases
    this.#isolations = isolations
    this.#havePortsChanged = false
  }

  #matchToPort(leases: ContainerLeases, isolation: ContainerNetworkPolicy): LocalContainer {
    const waitsUntil = this.#reuseGuard.blockedUntil(leases, isolation)
    if (waitsUntil !== undefined) this.#recheck.dueBy(waitsUntil)
    const isBlockedAfterReuse = waitsUntil !== undefined
    const port = leases.find((each) => each.port && this.#portsByName.has(each.port.name))?.port
    const siblings = this.#portsByName.get(port?.name ?? '')?.siblings ?? []
    // Return the cached `LocalContainer` if nothing has changed. A new object would cause the container's firewall
    // rules to be regenerated.
    const known = this.#containerCache.get(isolation)
    const isSame =
      known?.leases === leases &&
      known.port === port &&
      known.isBlockedAfterReuse === isBlockedAfterReuse
    if (isSame && isDeepEqual(known.otherNetworks.ports, siblings)) return known
    const container = buildLocalContainer(leases, isolation, {
      port,
      siblings,
      isBlockedAfterReuse,
    })
    this.#containerCache.set(isolation, container)
    return container
  }

  #havePorts(leases: ContainerLeases): boolean {
    return leases.every(({ port }) => port !== undefined && this.#portsByName.has(port.name))
  }

  #isSettled(container: LocalContainer): boolean {
    const { leases, identity, mistake, ignored = [] } = container
    const hasProblem =
      identity === undefined || !!mistake || ignored.length > 0 || this.hasMacChanged(container)
    return !hasProblem && this.#havePorts(leases) && leases.every(({ former }) => !former)
  }

  #updateIndexes({ added, removed }: AddedAndRemovedItems<LocalContainer>): void {
    for (const container of removed) {
      for (const { text } of container.addresses) this.#byAddress.delete(text)
      this.#countLeases(container, -1)
      this.#containersWithIpBlocks.delete(container)
    }
    for (const container of added) {
      for (const { text } of container.addresses) this.#byAddress.set(text, container)
      this.#countLeases(container, 1)
      if (container.ingress.rules?.some(usesIpBlocks)) this.#containersWithIpBlocks.add(container)
    }
  }

  #countLeases({ leases }: LocalContainer, by: 1 | -1): void {
    for (const { name } of leases.flatMap(({ port }) => port ?? [])) {
      const count = (this.#leasesOnPort.get(name) ?? 0) + by
      if (count > 0) this.#leasesOnPort.set(name, count)
      else this.#leasesOnPort.delete(name)
    }
  }
}

const usesIpBlocks = memoized(({ peers }: AllowRule) => peers.some(({ kind }) => kind === 'blocks'))
