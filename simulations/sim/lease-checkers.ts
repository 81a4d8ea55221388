/** Checks that container addresses stay unique and reachable, whatever happens to their subnets. */

import type { Lease } from '../../src/core/addresses/lease.ts'
import { type Address, addressBits, includesAddress } from '../../src/core/ip/address.ts'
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
  isGone,
}: GroupOfConnectedHosts): Violation[] {
  const holders = new Map<string, { host: HostSnapshot; lease: Lease }[]>()
  for (const host of hosts) {
    for (const lease of host.leases) {
      const text = lease.address.text
      holders.set(text, [...(holders.get(text) ?? []), { host, lease }])
    }
  }
  const ways = hosts.map((host) => ({ host, routes: new Routes(host.routes) }))
  return [...holders.values()].flatMap((all) => {
    const keeping = all.filter(({ host, lease }) => !reportsLost(host, lease))
    const [only, ...others] = keeping
    // All reachable hosts may report that they have lost this address. That is not a violation if an unreachable host
    // may own the address.
    if (!only && records.some((record) => isGone(record.origin) && mayHave(record, all))) return []
    if (!only)
      return all.map(({ host, lease }) => violation(host, `all lost ${lease.address.text}`))
    const { address } = only.lease
    if (others.length > 0) {
      return others.map((other) =>
        violation(other.host, `${address.text} is also ${only.host.name}'s`),
      )
    }
    return ways.flatMap(({ host: from, routes }) => {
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
  isGone,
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
    !isGone(node) &&
    hosts.every(({ id }) => id !== node)
  return hosts.flatMap((host) => {
    const view = host.view().names
    if (!view) return []
    const known = [...view.all()]
      .filter(({ node }) => !isUnknown(node))
      .flatMap((each) =>
        each.names.flatMap((name) => each.addresses.map(({ text }) => `${name} ${text}`)),
      )
    const answers = new Map(
      [...new Set(expected.map(({ name }) => name))].map((name) => [
        name,
        view.resolve({ name, project: '' }, 0),
      ]),
    )
    const lacking = expected.find(({ name, address }) => {
      const all = answers.get(name) ?? []
      return !view.nameOf(address) || (all.length < answersMin && !includesAddress(all, address))
    })
    const surplus = known.find((each) => !wanted.has(each))
    const what = lacking
      ? `${lacking.name} ${lacking.address.text} is missing`
      : surplus && `${surplus} is too many`
    return what ? [{ checker: 'names', host: host.name, what }] : []
  })
}

/**
 * A DNS answer with fewer addresses than this must include every container with the queried name. Longer answers may
 * be incomplete.
 */
const answersMin = 128

/** Checks that a host never grants an address again before it has been released, even after a crash. */
export class DuplicateLeaseChecker {
  /** Maps a host name and an address to the id of the container attachment that was last granted the address. */
  readonly #reported = new Map<string, string>()

  granted({ name }: Pick<HostSnapshot, 'name'>, leases: readonly Lease[]): Violation[] {
    return leases.flatMap(({ address: { text }, attachment }) => {
      const key = `${name} ${text}`
      const before = this.#reported.get(key)
      this.#reported.set(key, attachment.id)
      const what = `${text} of ${before} was granted to ${attachment.id}`
      const isTheirs = before !== undefined && before !== attachment.id
      return isTheirs ? [{ checker: 'durable', host: name, what }] : []
    })
  }

  /**
   * Call this when a container's addresses are about to be released. The release may or may not take effect, so the
   * checker stops tracking those addresses.
   */
  mayBeReleased({ name }: Pick<HostSnapshot, 'name'>, id: string): void {
    for (const [key, holder] of this.#reported) {
      if (holder === id && key.startsWith(`${name} `)) this.#reported.delete(key)
    }
  }

  /** Checks that every granted address is still leased. Reinstalled hosts are exempted with `forget`. */
  kept(hosts: readonly HostSnapshot[]): Violation[] {
    return hosts.flatMap((host) =>
      [...this.#reported].flatMap(([key, id]) => {
        const [name, text] = key.split(' ')
        if (name !== host.name) return []
        const isHeld = host.leases.some((lease) => lease.address.text === text)
        return isHeld
          ? []
          : [{ checker: 'durable', host: host.name, what: `${text} of ${id} is not held` }]
      }),
    )
  }

  forget({ name }: Pick<HostSnapshot, 'name'>): void {
    for (const key of this.#reported.keys())
      if (key.startsWith(`${name} `)) this.#reported.delete(key)
  }
}

/**
 * True if the node could own one of the leased addresses. Either it claims the address's subnet, or it has lost that
 * subnet but still uses addresses in it.
 */
const mayHave = ({ claims, kept }: NodeRecord, leases: readonly { lease: Lease }[]): boolean =>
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
    const isHere = target && 'ifindex' in target && target.ifindex === from.bridge
    return isHere && target.type !== 'via'
      ? undefined
      : `its own ${address.text} is not on its bridge`
  }
  const arrives =
    target?.type === 'encrypted'
      ? from.behindWireguard?.(address) === to.id
      : isRouteToHost(target, to.own?.nextHops ?? [])
  return arrives
    ? undefined
    : `${address.text} of ${to.name} is not reached: ${target?.type ?? 'no route'}`
}

/**
 * Longest-prefix lookup in the main routing table. Single-address routes are held in a map, because there may be
 * hundreds.
 */
class Routes {
  readonly #single = new Map<string, KernelRoute>()
  readonly #broad: KernelRoute[] = []

  constructor(routes: readonly KernelRoute[]) {
    for (const route of routes) {
      const { prefix, otherTable } = route
      if (otherTable !== undefined) continue
      if (prefix.length < addressBits(prefix.family)) this.#broad.push(route)
      else if (!this.#single.has(prefix.text)) this.#single.set(prefix.text, route)
    }
  }

  longestMatch(address: Address): KernelRoute | undefined {
    const single = this.#single.get(singleAddressPrefix(address).text)
    if (single) return single
    let best: KernelRoute | undefined
    for (const route of this.#broad) {
      if (!containsAddress(route.prefix, address)) continue
      if (!best || route.prefix.length > best.prefix.length) best = route
    }
    return best
  }
}

/**
 * Yields the single-address routes that `host` should have, according to the nodes' records. They lead to containers
 * that kept their addresses after their node lost the subnet.
 */
export function* expectedRoutesToSingleContainers(
  { records, keepers, standings, isGone }: GroupOfConnectedHosts,
  host: HostSnapshot,
): Generator<{ readonly prefix: Prefix; readonly target: RouteTarget }> {
  const keeping = new Map<string, { address: Address; nodes: NodeId[] }>()
  for (const { origin, kept } of keepers) {
    for (const address of kept.flatMap((list) => [...addressesIn(list)])) {
      const known = keeping.get(address.text) ?? { address, nodes: [] }
      known.nodes.push(origin)
      keeping.set(address.text, known)
    }
  }
  for (const { address, nodes } of keeping.values()) {
    const holder = standings.find(
      ({ standing, claim }) => standing === 'winner' && containsAddress(claim.prefix, address),
    )
    const awards = records.find(({ origin }) => origin === holder?.origin)?.awarded ?? []
    const award = awards.find((each) =>
      [...addressesIn(each)].some(({ text }) => text === address.text),
    )
    const awardee = nodes.find((node) => node === award?.node)
    // If several nodes want to keep the same address, the current owner of its subnet picks one (`awardee`). If the
    // subnet has no reachable owner, the node with the lowest id keeps the address.
    const isUnheld = holder === undefined || isGone(holder.origin)
    const keeper = awardee ?? (isUnheld ? nodes.sort()[0] : undefined)
    if (keeper === undefined) continue
    const prefix = singleAddressPrefix(address)
    if (keeper === host.id) {
      if (host.bridge !== undefined)
        yield { prefix, target: { type: 'on-link', ifindex: host.bridge } }
      continue
    }
    const record = records.find(({ origin }) => origin === keeper)
    const target = isGone(keeper)
      ? ({ type: 'unreachable' } as const)
      : expectedRouteTarget(host, record, prefix.family)
    if (target) yield { prefix, target }
  }
}

const violation = ({ name: host }: HostSnapshot, what: string): Violation => ({
  checker: 'leases-live',
  host,
  what,
})
