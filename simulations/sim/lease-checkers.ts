/** Checks that container addresses stay unique and reachable, whatever happens to their subnets. */

import type { Lease } from '../../src/core/addresses/lease.ts'
import { type Address, addressBitLength } from '../../src/core/ip/address.ts'
import { addressesIn } from '../../src/core/ip/address-list.ts'
import { containsAddress, type Prefix, singleAddressPrefix } from '../../src/core/ip/prefix.ts'
import type { KernelRoute, RouteTarget } from '../../src/core/kernel/route.ts'
import type { NodeId, NodeRecord } from '../../src/core/records/record.ts'
import type { GroupOfConnectedHosts, HostSnapshot, Violation } from './observed.ts'
import { expectedRouteTarget, isRouteToHost } from './underlay.ts'

/**
 * Checks that every container is reachable from every host. If several containers have the same address, exactly one
 * must be reachable, and the other containers' hosts must report the address as lost.
 */
export function checkContainersReachable({
  hosts,
  records,
  isUnreachable,
}: GroupOfConnectedHosts): Violation[] {
  const holders = new Map<string, { host: HostSnapshot; lease: Lease }[]>()
  for (const host of hosts) {
    for (const lease of host.leases) {
      const text = lease.address.text
      holders.set(text, [...(holders.get(text) ?? []), { host, lease }])
    }
  }
  const routeTables = hosts.map((host) => ({ host, routes: new MainRouteTable(host.routes) }))
  return [...holders.values()].flatMap((all) => {
    const keeping = all.filter(({ host, lease }) => !reportsLost(host, lease))
    const [only, ...others] = keeping
    // It is no violation that every reachable host has lost the address, as long as an unreachable host may own it.
    if (
      !only &&
      records.some((record) => isUnreachable(record.origin) && mayOwnAddress(record, all))
    )
      return []
    if (!only)
      return all.map(({ host, lease }) => violation(host, `all lost ${lease.address.text}`))
    const { address } = only.lease
    if (others.length > 0) {
      return others.map((other) =>
        violation(other.host, `${address.text} is also ${only.host.name}'s`),
      )
    }
    return routeTables.flatMap(({ host: from, routes }) => {
      const wrong = findRoutingFault(from, only.host, address, routes.longestMatch(address)?.target)
      return wrong === undefined ? [] : [violation(from, wrong)]
    })
  })
}

/**
 * Checks that every node knows exactly the container names on live hosts, and answers forward and reverse lookups for
 * them.
 */
export function checkContainerNames({
  hosts,
  records,
  isUnreachable,
}: GroupOfConnectedHosts): Violation[] {
  const expected = hosts.flatMap((host) =>
    host.leases
      .filter((lease) => !reportsLost(host, lease))
      .flatMap(({ address, naming }) => naming?.names.map((name) => ({ name, address })) ?? []),
  )
  const wanted = new Set(expected.map(({ name, address }) => `${name} ${address.text}`))
  // True if the node's host is reachable but runs no agent. We cannot tell which containers it has, so its container
  // names are left out of the comparison.
  const isUnknown = (node: NodeId) =>
    records.some(({ origin }) => origin === node) &&
    !isUnreachable(node) &&
    hosts.every(({ id }) => id !== node)
  return hosts.flatMap((host) => {
    const view = host.view().names
    if (!view) return []
    const known = [...view.all()]
      .filter(({ node }) => !isUnknown(node))
      .flatMap((each) =>
        each.names.flatMap((name) => each.addresses.map(({ text }) => `${name} ${text}`)),
      )
    const isKnown = new Set(known)
    const lacking = [...wanted].find((each) => !isKnown.has(each))
    const surplus = known.find((each) => !wanted.has(each))
    const message = lacking ? `${lacking} is missing` : surplus && `${surplus} is too many`
    return message ? [{ checker: 'names', host: host.name, message }] : []
  })
}

/** Checks that a host never grants an address again before it has been released, even after a crash. */
export class DuplicateLeaseChecker {
  /** Maps a host name and an address to the id of the container attachment that was last granted the address. */
  readonly #grantees = new Map<string, string>()

  recordGrants({ name }: Pick<HostSnapshot, 'name'>, leases: readonly Lease[]): Violation[] {
    return leases.flatMap(({ address: { text }, attachment }) => {
      const key = `${name} ${text}`
      const before = this.#grantees.get(key)
      this.#grantees.set(key, attachment.id)
      const message = `${text} of ${before} was granted to ${attachment.id}`
      const isDuplicate = before !== undefined && before !== attachment.id
      return isDuplicate ? [{ checker: 'durable', host: name, message }] : []
    })
  }

  /**
   * Call this when a container's addresses are about to be released. The release may or may not take effect, so the
   * checker stops tracking those addresses.
   */
  stopTracking({ name }: Pick<HostSnapshot, 'name'>, id: string): void {
    for (const [key, holder] of this.#grantees) {
      if (holder === id && key.startsWith(`${name} `)) this.#grantees.delete(key)
    }
  }

  /** Checks that every granted address is still leased. Reinstalled hosts are exempted with `forgetHost`. */
  checkStillLeased(hosts: readonly HostSnapshot[]): Violation[] {
    return hosts.flatMap((host) =>
      [...this.#grantees].flatMap(([key, id]) => {
        const [name, text] = key.split(' ')
        if (name !== host.name) return []
        const isHeld = host.leases.some((lease) => lease.address.text === text)
        return isHeld
          ? []
          : [{ checker: 'durable', host: host.name, message: `${text} of ${id} is not held` }]
      }),
    )
  }

  forgetHost({ name }: Pick<HostSnapshot, 'name'>): void {
    for (const key of this.#grantees.keys())
      if (key.startsWith(`${name} `)) this.#grantees.delete(key)
  }
}

/**
 * True if the node could own one of the leased addresses, because the address is in its current subnet or in a former
 * subnet that it still uses.
 */
const mayOwnAddress = (
  { claims, kept }: NodeRecord,
  leases: readonly { lease: Lease }[],
): boolean =>
  leases.some(({ lease: { address } }) =>
    [...claims, ...kept].some(({ prefix }) => containsAddress(prefix, address)),
  )

const reportsLost = (host: HostSnapshot, { address }: Lease): boolean =>
  host.view().kept.some(({ lease, lostTo }) => lease.address.text === address.text && lostTo !== '')

function findRoutingFault(
  from: HostSnapshot,
  to: HostSnapshot,
  address: Address,
  target: RouteTarget | undefined,
): string | undefined {
  if (from.id === to.id) {
    const isHere = target && 'ifindex' in target && target.ifindex === from.bridgeIfindex
    return isHere && target.type !== 'via'
      ? undefined
      : `its own ${address.text} is not on its bridge`
  }
  const arrives =
    target?.type === 'encrypted'
      ? from.wireguardRecipient?.(address) === to.id
      : isRouteToHost(target, to.ownRecord?.nextHops ?? [])
  return arrives
    ? undefined
    : `${address.text} of ${to.name} is not reached: ${target?.type ?? 'no route'}`
}

/**
 * Longest-prefix lookup in the main routing table. Single-address routes are held in a map, because there may be
 * hundreds.
 */
class MainRouteTable {
  readonly #singleAddressRoutes = new Map<string, KernelRoute>()
  readonly #subnetRoutes: KernelRoute[] = []

  constructor(routes: readonly KernelRoute[]) {
    for (const route of routes) {
      const { prefix, otherTable } = route
      if (otherTable !== undefined) continue
      if (prefix.length < addressBitLength(prefix.family)) this.#subnetRoutes.push(route)
      else if (!this.#singleAddressRoutes.has(prefix.text))
        this.#singleAddressRoutes.set(prefix.text, route)
    }
  }

  longestMatch(address: Address): KernelRoute | undefined {
    const single = this.#singleAddressRoutes.get(singleAddressPrefix(address).text)
    if (single) return single
    let best: KernelRoute | undefined
    for (const route of this.#subnetRoutes) {
      if (!containsAddress(route.prefix, address)) continue
      if (!best || route.prefix.length > best.prefix.length) best = route
    }
    return best
  }
}

/**
 * Yields the /32 and /128 routes that `host` should have. They lead to containers that remain in their nodes' former
 * subnets.
 */
export function* expectedPerContainerRoutes(
  { records, nodesUsingLostSubnets, rankedClaims, isUnreachable }: GroupOfConnectedHosts,
  host: HostSnapshot,
): Generator<{ readonly prefix: Prefix; readonly target: RouteTarget }> {
  const keeping = new Map<string, { address: Address; nodes: NodeId[] }>()
  for (const { origin, kept } of nodesUsingLostSubnets) {
    for (const address of kept.flatMap((list) => [...addressesIn(list)])) {
      const known = keeping.get(address.text) ?? { address, nodes: [] }
      known.nodes.push(origin)
      keeping.set(address.text, known)
    }
  }
  for (const { address, nodes } of keeping.values()) {
    const holder = rankedClaims.find(
      ({ standing, claim }) => standing === 'winner' && containsAddress(claim.prefix, address),
    )
    const awards = records.find(({ origin }) => origin === holder?.origin)?.awarded ?? []
    const award = awards.find((each) =>
      [...addressesIn(each)].some(({ text }) => text === address.text),
    )
    const awardee = nodes.find((node) => node === award?.node)
    // If containers on several nodes use the same address, the subnet's owner picks the winner. If the owner is
    // unreachable, the lowest node id wins.
    const isUnheld = holder === undefined || isUnreachable(holder.origin)
    const keeper = awardee ?? (isUnheld ? nodes.sort()[0] : undefined)
    if (keeper === undefined) continue
    const prefix = singleAddressPrefix(address)
    if (keeper === host.id) {
      if (host.bridgeIfindex !== undefined)
        yield { prefix, target: { type: 'on-link', ifindex: host.bridgeIfindex } }
      continue
    }
    const record = records.find(({ origin }) => origin === keeper)
    const target = isUnreachable(keeper)
      ? ({ type: 'unreachable' } as const)
      : expectedRouteTarget(host, record, prefix.family)
    if (target) yield { prefix, target }
  }
}

const violation = ({ name: host }: HostSnapshot, message: string): Violation => ({
  checker: 'leases-live',
  host,
  message,
})
