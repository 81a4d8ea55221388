/**
 * Converts decoded messages into the core's types. Prefixes and addresses are interned, which makes repeated dumps much
 * cheaper.
 */

import { type Address, address } from '../../core/ip/address.ts'
import { type Prefix, prefix } from '../../core/ip/prefix.ts'
import type { HostAddress, KernelRoute, Link, RouteTarget } from '../../core/kernel/route.ts'
import type { LinkDetails } from '../../ports/links.ts'
import type { DecodedAddressMessage } from './address-message.ts'
import { walkAttributes } from './message.ts'
import type { RelevantRouteFilter } from './relevant-route-filter.ts'
import { type DecodedRouteMessage, offsetsOfMultipathGateways } from './route-message.ts'
import { encapsulationAttribute, routeType } from './rtnetlink.ts'

/** The maximum size of an interning cache. A full cache is cleared. */
const cacheSizeMax = 65_536

export class AddressInterner {
  readonly #prefixes = new Map<string, Prefix>()
  readonly #addresses = new Map<string, Address>()

  route(facts: DecodedRouteMessage, filter: RelevantRouteFilter): KernelRoute {
    const owned = filter.isOwned(facts)
    const otherTable = filter.foreignTableId(facts)
    const route = {
      prefix: this.#prefix(facts),
      metric: facts.metric,
      target: this.#target(facts, owned),
      owned,
    }
    return otherTable === undefined ? route : { ...route, otherTable }
  }

  address(data: Buffer, family: 4 | 6, at: number): Address {
    const key = data.toString('latin1', at, at + (family === 4 ? 4 : 16))
    return intern(this.#addresses, key, () => address(family, readAddressValue(data, family, at)))
  }

  hostAddress(facts: DecodedAddressMessage, ownProtocol: number): HostAddress {
    const held = {
      ifindex: facts.ifindex,
      address: this.address(facts.message.data, facts.family, facts.addressOffset),
      length: facts.length,
    }
    return facts.protocol === ownProtocol ? { ...held, owned: true } : held
  }

  #target(facts: DecodedRouteMessage, owned: boolean): RouteTarget {
    if (facts.type === routeType.unreachable) return { type: 'unreachable' }
    const { gatewayOffset, oif, hasSimpleNextHop, type, mtu } = facts
    const limit = owned && mtu !== 0 && { mtu }
    if (hasSimpleNextHop && type === routeType.unicast && gatewayOffset !== 0 && oif !== 0) {
      const nextHop = this.address(facts.message.data, facts.family, gatewayOffset)
      return { type: 'via', nextHop, ifindex: oif, ...limit }
    }
    if (
      owned &&
      hasSimpleNextHop &&
      type === routeType.unicast &&
      gatewayOffset === 0 &&
      oif !== 0
    ) {
      // This route belongs to the agent and has no next hop, so it is either a WireGuard route or an on-link route.
      // Only WireGuard routes have an MTU (`limit`).
      return limit
        ? { type: 'encrypted', ifindex: oif, source: this.#source(facts), mtu }
        : { type: 'on-link', ifindex: oif }
    }
    const tunnel = owned && type === routeType.unicast && this.#tunnel(facts)
    if (tunnel) return { ...tunnel, ...limit }
    const other = { ifindex: oif === 0 ? undefined : oif, text: this.#describeTarget(facts) }
    if (!owned || !facts.multipathRange) return { type: 'other', ...other }
    const nextHops = offsetsOfMultipathGateways(facts).map((at) =>
      this.address(facts.message.data, facts.family, at),
    )
    return { type: 'other', ...other, nextHops }
  }

  #tunnel(facts: DecodedRouteMessage): Extract<RouteTarget, { type: 'tunnel' }> | undefined {
    const { message, encapsulationRange, wrapped, oif } = facts
    if (!encapsulationRange || !wrapped || oif === 0) return undefined
    const { data, view } = message
    let id = 0
    const ends: { near?: Address; far?: Address } = {}
    walkAttributes(view, encapsulationRange, (type, at) => {
      if (type === encapsulationAttribute.id) id = view.getUint32(at + 4)
      if (type === encapsulationAttribute.source) ends.near = this.address(data, wrapped, at)
      if (type === encapsulationAttribute.destination) ends.far = this.address(data, wrapped, at)
    })
    const { near, far } = ends
    return (
      near && far && { type: 'tunnel', id, near, far, ifindex: oif, source: this.#source(facts) }
    )
  }

  #source({
    message,
    family,
    preferredSourceOffset: at,
  }: DecodedRouteMessage): Address | undefined {
    return at === 0 ? undefined : this.address(message.data, family, at)
  }

  #describeTarget(facts: DecodedRouteMessage): string {
    const { message, type, family, gatewayOffset, nextHopId, multipathRange, encapsulationRange } =
      facts
    const named = typeNames.get(type)
    if (named !== undefined) return named
    if (nextHopId !== 0) return `nhid ${nextHopId}`
    if (multipathRange) return 'nexthop ...'
    if (encapsulationRange) return 'encap ...'
    return gatewayOffset === 0
      ? ''
      : `via ${this.address(message.data, family, gatewayOffset).text}`
  }

  #prefix({ message, family, length, destinationOffset: at }: DecodedRouteMessage): Prefix {
    const { data } = message
    const bytes = at === 0 ? '' : data.toString('latin1', at, at + (family === 4 ? 4 : 16))
    const key = `${bytes}${String.fromCharCode(length, family)}`
    return intern(this.#prefixes, key, () =>
      prefix(family, at === 0 ? 0n : readAddressValue(data, family, at), length),
    )
  }
}

const typeNames: ReadonlyMap<number, string> = new Map([
  [routeType.blackhole, 'blackhole'],
  [routeType.unreachable, 'unreachable'],
  [routeType.prohibit, 'prohibit'],
  [routeType.throw, 'throw'],
])

export const toLinkSummary = ({ ifindex, name, up, carrier, mtu }: LinkDetails): Link => ({
  ifindex,
  name,
  up,
  carrier,
  mtu,
})

function intern<T>(map: Map<string, T>, key: string, make: () => T): T {
  const known = map.get(key)
  if (known !== undefined) return known
  if (map.size >= cacheSizeMax) map.clear()
  const made = make()
  map.set(key, made)
  return made
}

export function readAddressValue(data: Buffer, family: 4 | 6, at: number): bigint {
  if (family === 4) return BigInt(data.readUInt32BE(at))
  return (data.readBigUInt64BE(at) << 64n) | data.readBigUInt64BE(at + 8)
}
