/** Encodes route requests, and decodes routes and policy rules. */

import { type Address, addressBitLength } from '../../core/ip/address.ts'
import {
  dockerReservationMetric,
  type RouteChange,
  type RouteTarget,
  tunnelTtl,
} from '../../core/kernel/route.ts'
import { type NetlinkMessage, walkAttributes } from './message.ts'
import type { MessageWriter } from './message-writer.ts'
import * as rt from './rtnetlink.ts'

const routeHeaderBytes = 12
const nextHopHeaderBytes = 8

/** A decoded route message. Addresses are given by their position in `message.data`. */
export interface DecodedRouteMessage {
  readonly message: NetlinkMessage
  readonly removed: boolean
  readonly family: 4 | 6
  readonly length: number
  readonly table: number
  readonly protocol: number
  readonly type: number
  readonly metric: number
  /**
   * The offset of the destination address in `message.data`. 0 if the message has none, as for the prefix 0.0.0.0/0.
   */
  readonly destinationOffset: number
  readonly gatewayOffset: number
  readonly preferredSourceOffset: number
  readonly oif: number
  /** The route's MTU, or 0 if it has none. */
  readonly mtu: number
  /**
   * True unless the route uses multipath, a nexthop object, tunnel encapsulation, or a gateway of another address
   * family.
   */
  readonly hasSimpleNextHop: boolean
  /** The RTNH_F_* flags, which show for example that the next hop's link is down. */
  readonly flags: number
  /** The id of the route's nexthop object, or 0 for none. */
  readonly nextHopId: number
  /**
   * For a tunnel route, the byte range of its encapsulation attributes. `wrapped` is the outer packet's address family.
   */
  readonly encapsulationRange: { readonly from: number; readonly end: number } | undefined
  readonly wrapped: 4 | 6 | undefined
  /** For a multipath route, the byte range of its next hops in `message.data`. */
  readonly multipathRange: { readonly from: number; readonly end: number } | undefined
}

/**
 * Decodes a route message. Returns undefined for any other message. Also returns undefined for cloned, local,
 * broadcast, TOS-specific and source-specific routes, because they cannot conflict with the agent's routes.
 */
export function decodeRouteMessage(message: NetlinkMessage): DecodedRouteMessage | undefined {
  if (message.type !== rt.messageType.newRoute && message.type !== rt.messageType.delRoute)
    return undefined
  const { view } = message
  const at = message.start + rt.netlinkHeaderLength
  if (at + routeHeaderBytes > message.end) return undefined
  const family = rt.ipVersionFromAddressFamily(view.getUint8(at))
  const type = view.getUint8(at + 7)
  if (family === undefined || rt.ignoredRouteTypes.has(type)) return undefined
  if (view.getUint8(at + 2) !== 0 || view.getUint8(at + 3) !== 0) return undefined
  if ((view.getUint32(at + 8, true) & rt.clonedRouteFlag) !== 0) return undefined
  return decodeRouteFields(message, family)
}

/**
 * Decodes the response to a route lookup. Unlike `decodeRouteMessage`, it accepts cloned routes and every route type.
 */
export function decodeRouteLookupReply(message: NetlinkMessage): DecodedRouteMessage | undefined {
  if (message.type !== rt.messageType.newRoute) return undefined
  const at = message.start + rt.netlinkHeaderLength
  if (at + routeHeaderBytes > message.end) return undefined
  const family = rt.ipVersionFromAddressFamily(message.view.getUint8(at))
  return family && decodeRouteFields(message, family)
}

function decodeRouteFields(message: NetlinkMessage, family: 4 | 6): DecodedRouteMessage {
  const { view } = message
  const at = message.start + rt.netlinkHeaderLength
  const facts: { -readonly [Key in keyof DecodedRouteMessage]: DecodedRouteMessage[Key] } = {
    message,
    removed: message.type === rt.messageType.delRoute,
    family,
    length: view.getUint8(at + 1),
    table: view.getUint8(at + 4),
    protocol: view.getUint8(at + 5),
    type: view.getUint8(at + 7),
    metric: 0,
    destinationOffset: 0,
    gatewayOffset: 0,
    preferredSourceOffset: 0,
    oif: 0,
    mtu: 0,
    hasSimpleNextHop: true,
    flags: view.getUint32(at + 8, true),
    nextHopId: 0,
    encapsulationRange: undefined,
    wrapped: undefined,
    multipathRange: undefined,
  }
  walkAttributes(view, { from: at + routeHeaderBytes, end: message.end }, (type, value, end) => {
    switch (type) {
      case rt.routeAttribute.destination:
        facts.destinationOffset = value
        break
      case rt.routeAttribute.oif:
        facts.oif = view.getUint32(value, true)
        break
      case rt.routeAttribute.gateway:
        facts.gatewayOffset = value
        break
      case rt.routeAttribute.priority:
        facts.metric = view.getUint32(value, true)
        break
      case rt.routeAttribute.preferredSource:
        facts.preferredSourceOffset = value
        break
      case rt.routeAttribute.table:
        facts.table = view.getUint32(value, true)
        break
      case rt.routeAttribute.metrics:
        walkAttributes(view, { from: value, end }, (metric, from) => {
          if (metric === rt.routeMetricAttribute.mtu) facts.mtu = view.getUint32(from, true)
        })
        break
      case rt.routeAttribute.multipath:
        facts.multipathRange = { from: value, end }
        facts.hasSimpleNextHop = false
        break
      case rt.routeAttribute.nextHopId:
        facts.nextHopId = view.getUint32(value, true)
        facts.hasSimpleNextHop = false
        break
      case rt.routeAttribute.encapsulationType:
        facts.wrapped = ([4, 6] as const).find(
          (outside) => rt.encapsulationTypeByFamily[outside] === view.getUint16(value, true),
        )
        break
      case rt.routeAttribute.encapsulation:
        facts.encapsulationRange = { from: value, end }
        facts.hasSimpleNextHop = false
        break
      case rt.routeAttribute.via:
        facts.hasSimpleNextHop = false
        break
    }
  })
  return facts
}

/** A route from a router advertisement. */
export interface RouterAdvertisedRoute {
  readonly ifindex: number
  /** The raw route header. To remove the route, we send this header and `attributes` back to the kernel. */
  readonly header: Uint8Array
  readonly attributes: readonly { readonly type: number; readonly value: Uint8Array }[]
}

/**
 * Decodes a route that came from a router advertisement, or returns undefined for any other route. Every IPv6 route
 * with an expiry time is assumed to come from a router advertisement.
 */
export function decodeRouterAdvertisedRoute(
  message: NetlinkMessage,
): RouterAdvertisedRoute | undefined {
  const facts = decodeRouteMessage(message)
  if (facts?.family !== 6) return undefined
  const { view, data } = message
  const at = message.start + rt.netlinkHeaderLength
  let expires = false
  const attributes: { type: number; value: Uint8Array }[] = []
  walkAttributes(view, { from: at + routeHeaderBytes, end: message.end }, (type, from, end) => {
    // The expiry time is the third 32-bit word of struct rta_cacheinfo.
    if (type === rt.routeAttribute.cacheInfo) expires = view.getInt32(from + 8, true) !== 0
    if (identifyingAttributes.has(type)) {
      attributes.push({ type, value: Uint8Array.from(data.subarray(from, end)) })
    }
  })
  if (!expires) return undefined
  const header = Uint8Array.from(data.subarray(at, at + routeHeaderBytes))
  return { ifindex: facts.oif, header, attributes }
}

const identifyingAttributes: ReadonlySet<number> = new Set([
  rt.routeAttribute.destination,
  rt.routeAttribute.oif,
  rt.routeAttribute.gateway,
  rt.routeAttribute.priority,
  rt.routeAttribute.table,
])

export function encodeRemovalOfAdvertisedRoute(
  writer: MessageWriter,
  { header, attributes }: RouterAdvertisedRoute,
): void {
  writer.begin(rt.messageType.delRoute)
  writer.u8(...header)
  for (const { type, value } of attributes) writer.attributeBytes(type, value)
}

/** Returns the positions of the gateways of a route with several next hops (struct rtnexthop). */
export function offsetsOfMultipathGateways({
  message,
  multipathRange,
}: DecodedRouteMessage): number[] {
  const { view } = message
  const found: number[] = []
  for (
    let at = multipathRange?.from ?? 0;
    at + nextHopHeaderBytes <= (multipathRange?.end ?? 0);
  ) {
    const length = view.getUint16(at, true)
    if (length < nextHopHeaderBytes) break
    walkAttributes(view, { from: at + nextHopHeaderBytes, end: at + length }, (type, value) => {
      if (type === rt.routeAttribute.gateway) found.push(value)
    })
    at += (length + 3) & ~3
  }
  return found
}

/**
 * True if the change can be encoded. In particular, a route's gateway must have the same address family as its prefix.
 */
export function canEncodeRouteChange(change: RouteChange): boolean {
  if (change.type === 'remove') return true
  if (change.target.type !== 'via') return change.target.type !== 'other'
  return change.target.nextHop.family === change.key.prefix.family
}

/**
 * Encodes a route change. An addition never replaces an existing route, and a removal matches only routes with our
 * protocol number.
 */
export function encodeRouteChange(
  writer: MessageWriter,
  change: RouteChange,
  { table, protocol }: { table: number; protocol: number },
): void {
  const adding = change.type === 'add'
  const { prefix, metric } = change.key
  writer.begin(
    adding ? rt.messageType.newRoute : rt.messageType.delRoute,
    adding ? rt.messageFlag.create | rt.messageFlag.exclusive : 0,
  )
  writer.u8(
    rt.addressFamilyNumbers[prefix.family],
    prefix.length,
    0,
    0,
    table > 255 ? 0 : table,
    protocol,
  )
  writer.u8(adding ? scopeOf(change) : rt.routeScope.nowhere)
  writer.u8(adding ? typeOf(change) : rt.routeType.unspecified)
  writer.u32(0)
  writer.attributeAddress(rt.routeAttribute.destination, prefix.family, prefix.first)
  if (table > 255) writer.attributeU32(rt.routeAttribute.table, table)
  // Omit a metric of 0, which the kernel treats as unspecified anyway.
  if (metric !== 0) writer.attributeU32(rt.routeAttribute.priority, metric)
  if (change.type === 'remove' && change.nextHop) {
    writer.attributeAddress(rt.routeAttribute.gateway, change.nextHop.family, change.nextHop.value)
  }
  if (adding) writeTarget(writer, change.target)
}

function writeTarget(writer: MessageWriter, target: RouteTarget): void {
  const { gateway, oif, preferredSource } = rt.routeAttribute
  if (target.type === 'via')
    writer.attributeAddress(gateway, target.nextHop.family, target.nextHop.value)
  if ('ifindex' in target && target.ifindex) writer.attributeU32(oif, target.ifindex)
  if (target.type === 'tunnel') writeTunnel(writer, target)
  if ('source' in target && target.source)
    writer.attributeAddress(preferredSource, target.source.family, target.source.value)
  if ('mtu' in target) writeMtu(writer, target.mtu)
}

export function encodeBroadcastRouteRemoval(writer: MessageWriter, { value }: Address): void {
  const localTable = 255
  const kernelProtocol = 2
  writer.begin(rt.messageType.delRoute)
  writer.u8(rt.addressFamilyNumbers[4], 32, 0, 0, localTable, kernelProtocol)
  writer.u8(rt.routeScope.nowhere, rt.routeType.broadcast)
  writer.u32(0)
  writer.attributeAddress(rt.routeAttribute.destination, 4, value)
}

function writeMtu(writer: MessageWriter, mtu: number): void {
  writer.attributeNested(rt.routeAttribute.metrics, () => {
    writer.attributeU32(rt.routeMetricAttribute.lock, 1 << rt.routeMetricAttribute.mtu)
    writer.attributeU32(rt.routeMetricAttribute.mtu, mtu)
  })
}

function writeTunnel(
  writer: MessageWriter,
  { id, near, far }: Extract<RouteTarget, { type: 'tunnel' }>,
): void {
  const { family } = far
  const { encapsulationAttribute: attribute } = rt
  writer.attributeU16(rt.routeAttribute.encapsulationType, rt.encapsulationTypeByFamily[family])
  writer.attributeNested(rt.routeAttribute.encapsulation, () => {
    // The tunnel id is a 64-bit number in network byte order.
    writer.attributeBytes(attribute.id, Uint8Array.of(0, 0, 0, 0, 0, 0, id >> 8, id))
    writer.attributeAddress(attribute.destination, family, far.value)
    writer.attributeAddress(attribute.source, family, near.value)
    writer.attributeBytes(attribute.ttl, Uint8Array.of(tunnelTtl))
    if (family === 6) writer.attributeU16(attribute.flags, rt.udpChecksumFlag)
  })
}

/**
 * The kernel resolves the gateway of a new IPv4 route only by routes of the scope `link`. A route into a tunnel must
 * not have that scope, or it could bind the host's default route to the tunnel for good.
 */
const scopeOf = (change: Extract<RouteChange, { type: 'add' }>): number =>
  change.target.type === 'on-link' || change.key.metric === dockerReservationMetric
    ? rt.routeScope.link
    : rt.routeScope.universe

const typeOf = (change: Extract<RouteChange, { type: 'add' }>): number =>
  change.target.type === 'unreachable' ? rt.routeType.unreachable : rt.routeType.unicast

export interface RouteQuery {
  readonly destination: Address
  /** Restricts the lookup to the outgoing interface with this index. If absent or 0, any interface may be used. */
  readonly oif?: number
  /** What to return: `entry` for the matching table entry, or `route` for the resolved route to this destination. */
  readonly resultKind: 'route' | 'entry'
  /**
   * If set, the lookup simulates a packet that arrives from the address `from` on the interface `ifindex`. The
   * kernel's checks for incoming packets then apply.
   */
  readonly incomingPacket?: { readonly from: Address; readonly ifindex: number }
}

export function encodeRouteLookup(writer: MessageWriter, query: RouteQuery): void {
  const { destination, oif, resultKind, incomingPacket } = query
  const bits = addressBitLength(destination.family)
  writer.begin(rt.messageType.getRoute)
  writer.u8(rt.addressFamilyNumbers[destination.family], bits, incomingPacket ? bits : 0, 0)
  writer.u32(0)
  writer.u32(resultKind === 'entry' ? rt.fibMatchFlag | rt.flagToIncludeTableIdInReply : 0)
  writer.attributeAddress(rt.routeAttribute.destination, destination.family, destination.value)
  if (oif) writer.attributeU32(rt.routeAttribute.oif, oif)
  if (incomingPacket) {
    writer.attributeAddress(
      rt.routeAttribute.source,
      incomingPacket.from.family,
      incomingPacket.from.value,
    )
    writer.attributeU32(rt.routeAttribute.iif, incomingPacket.ifindex)
  }
}

/** Size of struct fib_rule_hdr. */
const ruleHeaderBytes = 12

export function decodeTableIdFromIpRule(message: NetlinkMessage): number | undefined {
  if (message.type !== rt.messageType.newRule) return undefined
  const { view } = message
  const at = message.start + rt.netlinkHeaderLength
  if (at + ruleHeaderBytes > message.end) return undefined
  if (view.getUint8(at + 7) !== rt.ipRuleActionUseTable) return undefined
  let table = view.getUint8(at + 4)
  walkAttributes(view, { from: at + ruleHeaderBytes, end: message.end }, (type, value) => {
    if (type === rt.ruleAttribute.table) table = view.getUint32(value, true)
  })
  return table
}
