/** Reads links, addresses and routes from the kernel, and looks up routes. */

import { type Address, type Family, isLinkLocal } from '../../core/ip/address.ts'
import { routeKeyString } from '../../core/kernel/fib-view.ts'
import type {
  EffectiveRouteQuery,
  EffectiveRouteResult,
  HostAddress,
  KernelRoute,
  NextHopAnswer,
  NextHopQuery,
} from '../../core/kernel/route.ts'
import { formatIpRoute } from '../../core/kernel/route-text.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import type { LinkDetails } from '../../ports/links.ts'
import type { AddressInterner } from './address-interner.ts'
import { decodeAddressMessage } from './address-message.ts'
import { dumpObjects, encoderForDumpRequest } from './dump.ts'
import { decodeLinkMessage, encodeLinkQuery } from './link-message.ts'
import type { NetlinkMessage } from './message.ts'
import {
  type DecodedNeighbourMessage,
  decodeNeighbourMessage,
  type NeighbourTableKind,
  proxyNeighbourFlagMask,
} from './neighbour-message.ts'
import { kernelErrorOf, NetlinkError, type NetlinkRequestSocket } from './netlink-request-socket.ts'
import type { RelevantRouteFilter } from './relevant-route-filter.ts'
import {
  decodeRouteLookupReply,
  decodeRouteMessage,
  decodeRouterAdvertisedRoute,
  decodeTableIdFromIpRule,
  encodeRouteLookup,
  type RouteQuery,
  type RouterAdvertisedRoute,
} from './route-message.ts'
import * as rt from './rtnetlink.ts'

export interface KernelAddress extends HostAddress {
  readonly scope: 'global' | 'link' | 'other'
  /** True unless the address is temporary, deprecated, tentative or a duplicate. */
  readonly isStable: boolean
  /** True if the address comes from a router advertisement. */
  readonly isFromRouterAdvertisement: boolean
  /** The address's protocol tag (IFA_PROTO), which identifies who added it. 0 if the kernel does not report it. */
  readonly protocol: number
}

export interface RouteLookupResult {
  /** How the destination is reached. `own` means that it is one of this host's addresses. */
  readonly type: 'link' | 'gateway' | 'own' | 'none'
  readonly ifindex: number
  readonly source: Address | undefined
}

type RouteEntry =
  | { readonly type: 'none'; readonly error: string }
  | { readonly type: 'entry'; readonly route: KernelRoute; readonly isDown: boolean }

const noRouteResult: RouteLookupResult = { type: 'none', ifindex: 0, source: undefined }

export class KernelReader {
  readonly #socket: NetlinkRequestSocket
  readonly #filter: RelevantRouteFilter
  readonly #interner: AddressInterner
  readonly #protocol: number
  readonly #linkNamesByIndex = new Map<number, string>()

  constructor(
    socket: NetlinkRequestSocket,
    {
      filter,
      interner,
      protocol,
    }: { filter: RelevantRouteFilter; interner: AddressInterner; protocol: number },
  ) {
    this.#socket = socket
    this.#filter = filter
    this.#interner = interner
    this.#protocol = protocol
  }

  /** Dumps the routes that concern the agent, from every routing table that a policy rule currently refers to. */
  async routes(): Promise<KernelRoute[]> {
    this.#filter.tables = new Set(
      await this.#dumpBothFamilies(rt.messageType.getRule, [0, 0], decodeTableIdFromIpRule),
    )
    return this.#dumpBothFamilies(rt.messageType.getRoute, [0, 0], (message, family) => {
      const facts = decodeRouteMessage(message)
      // Check the family, because a kernel without IPv6 answers an IPv6 dump with IPv4 routes.
      if (facts?.family !== family || !this.#filter.isRelevant(facts)) return undefined
      return this.#interner.route(facts, this.#filter)
    })
  }

  async links(): Promise<LinkDetails[]> {
    const links = await dumpLinks(this.#socket)
    this.#linkNamesByIndex.clear()
    for (const { ifindex, name } of links) this.#linkNamesByIndex.set(ifindex, name)
    return links
  }

  addresses(): Promise<KernelAddress[]> {
    return this.#dumpBothFamilies(rt.messageType.getAddress, [0], (message, family) => {
      const facts = decodeAddressMessage(message)
      if (facts?.family !== family) return undefined
      return {
        ...this.#interner.hostAddress(facts, this.#protocol),
        protocol: facts.protocol,
        scope: scopeOf(facts.scope),
        isStable: (facts.flags & unstableAddressFlags[family]) === 0,
        isFromRouterAdvertisement: family === 6 && (facts.flags & rt.addressFlag.permanent) === 0,
      }
    })
  }

  neighbours(table: NeighbourTableKind): Promise<DecodedNeighbourMessage[]> {
    return dumpNeighbours(this.#socket, table)
  }

  /** Returns the IPv6 routes that the kernel learned from router advertisements. Covers all routing tables. */
  routerAdvertisedRoutes(): Promise<RouterAdvertisedRoute[]> {
    return dumpObjects(
      this.#socket,
      encoderForDumpRequest(rt.messageType.getRoute, 6, 0, 0),
      decodeRouterAdvertisedRoute,
    )
  }

  /** Returns the proxy NDP entries of all links. */
  proxyNdpEntries(): Promise<DecodedNeighbourMessage[]> {
    const proxies = encoderForDumpRequest(rt.messageType.getNeighbour, 6, 0, proxyNeighbourFlagMask)
    return dumpObjects(this.#socket, proxies, (message) => decodeNeighbourMessage(message, 6))
  }

  /** Looks up the route to each destination. The results are in the same order. */
  async lookUp(destinations: readonly Address[]): Promise<RouteLookupResult[]> {
    const queries = destinations.map((destination) => ({ destination }))
    return this.#queryRoutes(queries, 'route', noRouteResult, (message) =>
      this.#decodeLookupResult(message),
    )
  }

  async lookUpNextHops(questions: readonly NextHopQuery[]): Promise<NextHopAnswer[]> {
    const queries = questions.map(({ nextHop, ifindex }) => ({
      destination: nextHop,
      oif: ifindex,
    }))
    const lookups = await this.#queryRoutes(queries, 'route', noRouteResult, (message) =>
      this.#decodeLookupResult(message),
    )
    return questions.map((question, index) => {
      const { type, ifindex } = lookups[index] ?? noRouteResult
      // Discard the result for a link-local address if the query named no interface, because the kernel then picks an
      // arbitrary link.
      const { nextHop } = question
      const isLinkAmbiguous = nextHop.family === 6 && isLinkLocal(nextHop) && question.ifindex === 0
      return { question, ifindex: type === 'link' && !isLinkAmbiguous ? ifindex : undefined }
    })
  }

  async lookUpEffectiveRoutes(
    questions: readonly EffectiveRouteQuery[],
  ): Promise<EffectiveRouteResult[]> {
    const none = { type: 'none', error: 'ENETUNREACH' } as const
    const entries = await this.#queryRoutes<RouteEntry>(questions, 'entry', none, (message) =>
      this.#decodeTableEntry(message),
    )
    return questions.map((question, index) => ({
      question,
      use: classifyEffectiveRoute(question, entries[index] ?? none, (ifindex) =>
        this.#linkNameOf(ifindex),
      ),
    }))
  }

  /**
   * Performs route lookups, and returns the decoded results in order. Uses `fallback` wherever `decode` returns
   * undefined.
   */
  async #queryRoutes<T>(
    questions: readonly Omit<RouteQuery, 'resultKind'>[],
    resultKind: RouteQuery['resultKind'],
    fallback: T,
    decode: (message: NetlinkMessage) => T | undefined,
  ): Promise<T[]> {
    const found: T[] = new Array(questions.length).fill(fallback)
    let outOfMemoryError: string | undefined
    await this.#socket.requestEach(
      [...questions.entries()],
      (writer, [, question]) => encodeRouteLookup(writer, { ...question, resultKind }),
      (message, [place]) => {
        const failure = kernelErrorOf(message)
        if (failure === 'ENOMEM' || failure === 'ENOBUFS') outOfMemoryError = failure
        const one = decode(message)
        if (one !== undefined) found[place] = one
      },
    )
    // Throw if the kernel ran out of memory. Otherwise the caller would mistake the missing result for "no route".
    if (outOfMemoryError)
      throw new NetlinkError(outOfMemoryError, 'the kernel cannot look up a route')
    return found
  }

  /**
   * Decodes the kernel's reply to a route lookup. Returns undefined for an error reply, which the caller treats as "no
   * route".
   */
  #decodeLookupResult(message: NetlinkMessage): RouteLookupResult | undefined {
    const facts = decodeRouteLookupReply(message)
    if (facts === undefined) return undefined
    const { family, type, oif, gatewayOffset, hasSimpleNextHop, preferredSourceOffset } = facts
    const source =
      preferredSourceOffset === 0
        ? undefined
        : this.#interner.address(message.data, family, preferredSourceOffset)
    if (type === rt.routeType.local) return { type: 'own', ifindex: oif, source }
    if (type !== rt.routeType.unicast || oif === 0 || oif === rt.loopbackIndex) return noRouteResult
    return {
      type: gatewayOffset === 0 && hasSimpleNextHop ? 'link' : 'gateway',
      ifindex: oif,
      source,
    }
  }

  #decodeTableEntry(message: NetlinkMessage): RouteEntry | undefined {
    const failure = kernelErrorOf(message)
    if (failure !== undefined) return { type: 'none', error: failure }
    const facts = decodeRouteLookupReply(message)
    if (facts === undefined) return undefined
    return {
      type: 'entry',
      route: this.#interner.route(facts, this.#filter),
      isDown: (facts.flags & (rt.nextHopFlag.dead | rt.nextHopFlag.linkDown)) !== 0,
    }
  }

  #linkNameOf(ifindex: number): string {
    return this.#linkNamesByIndex.get(ifindex) ?? `if${ifindex}`
  }

  /**
   * Sends a netlink dump request of the given `type` for IPv4 and then for IPv6, and joins the results. `headerWords`
   * holds the 32-bit words that follow the address family in the request header.
   */
  async #dumpBothFamilies<T>(
    type: number,
    headerWords: readonly number[],
    read: (message: NetlinkMessage, family: Family) => T | undefined,
  ): Promise<T[]> {
    const dumpFamily = (family: Family) =>
      dumpObjects(this.#socket, encoderForDumpRequest(type, family, ...headerWords), (message) =>
        read(message, family),
      )
    return (await dumpFamily(4)).concat(await dumpFamily(6).catch(ignoreMissingFamily))
  }
}

/** A kernel without IPv6 has no objects of that family, but refuses to list some of them. */
function ignoreMissingFamily(thrown: unknown): never[] {
  if (errorCodeOf(thrown) === 'EAFNOSUPPORT') return []
  throw thrown
}

export const dumpLinks = (socket: NetlinkRequestSocket): Promise<LinkDetails[]> =>
  dumpObjects(socket, encodeLinkQuery, decodeLinkMessage)

/** Dumps a neighbour table, without permanent entries such as a bridge's own addresses. */
export const dumpNeighbours = (
  socket: NetlinkRequestSocket,
  table: NeighbourTableKind,
): Promise<DecodedNeighbourMessage[]> =>
  dumpObjects(
    socket,
    encoderForDumpRequest(rt.messageType.getNeighbour, table, 0, 0),
    (message) => {
      const facts = decodeNeighbourMessage(message, table)
      return facts && (facts.state & rt.neighbourState.permanent) === 0 ? facts : undefined
    },
  )

function classifyEffectiveRoute(
  { key }: EffectiveRouteQuery,
  entry: RouteEntry,
  nameOf: (ifindex: number) => string,
): EffectiveRouteResult['use'] {
  if (entry.type === 'none') return entry
  const { route, isDown } = entry
  const isOurs = route.owned && routeKeyString(route) === routeKeyString(key)
  if (isOurs) return { type: isDown ? 'dead' : 'ours' }
  const { prefix, otherTable, target } = route
  const ifindex = 'ifindex' in target ? target.ifindex : undefined
  return { type: 'other', route: formatIpRoute(route, nameOf), prefix, otherTable, ifindex }
}

function scopeOf(scope: number): KernelAddress['scope'] {
  if (scope === rt.routeScope.universe) return 'global'
  return scope === rt.routeScope.link ? 'link' : 'other'
}

/**
 * The flags that mark an address as unstable. The IPv4 mask omits `temporary`, because the same bit means "secondary"
 * in IPv4.
 */
const unstableAddressFlags = {
  4: rt.addressFlag.deprecated,
  6:
    rt.addressFlag.temporary |
    rt.addressFlag.deprecated |
    rt.addressFlag.tentative |
    rt.addressFlag.duplicate,
} as const
