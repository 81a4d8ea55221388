/** Reads links, addresses and routes from the kernel, and looks up routes. */

import { type Address, isLinkLocal } from '../../core/ip/address.ts'
import { keyText } from '../../core/kernel/kernel-routes.ts'
import type {
  HostAddress,
  KernelRoute,
  NextHopAnswer,
  NextHopQuestion,
  UsageAnswer,
  UsageQuestion,
} from '../../core/kernel/route.ts'
import { routeText } from '../../core/kernel/route-text.ts'
import { readAddress } from './address-message.ts'
import { allOf, dump } from './dump.ts'
import type { Interner } from './interner.ts'
import { type LinkFacts, readLink, writeLinkQuestion } from './link-message.ts'
import type { Message } from './message.ts'
import {
  type NeighbourFacts,
  type NeighbourTable,
  type ProxiedNeighbour,
  proxyWord,
  readNeighbour,
  readProxied,
} from './neighbour-message.ts'
import {
  type LearnedRoute,
  readLearned,
  readLookup,
  readRoute,
  readRuleTable,
  writeLookup,
} from './route-message.ts'
import * as rt from './rtnetlink.ts'
import type { ScopeFilter } from './scope.ts'
import { failureOf, NetlinkError, type RequestSocket } from './socket.ts'

/** Each answer takes a page of the receive buffer, which has 52 pages by default. */
const lookupsPerExchange = 32

export interface KernelAddress extends HostAddress {
  readonly scope: 'global' | 'link' | 'other'
  /** It is not temporary, deprecated, tentative or a duplicate. */
  readonly lasting: boolean
  /** It comes from a router advertisement. */
  readonly isLearned: boolean
  /** The program that added the address. 0 if the kernel does not report it. */
  readonly protocol: number
}

export interface Lookup {
  /** `own`: this host has the destination address. */
  readonly type: 'link' | 'gateway' | 'own' | 'none'
  readonly ifindex: number
  readonly source: Address | undefined
}

interface LookupQuestion {
  readonly destination: Address
  /** 0 for any interface. */
  readonly oif: number
}

type RouteEntry =
  | { readonly type: 'none'; readonly error: string }
  | { readonly type: 'entry'; readonly route: KernelRoute; readonly isDown: boolean }

const nowhere: Lookup = { type: 'none', ifindex: 0, source: undefined }

export class Reader {
  readonly #socket: RequestSocket
  readonly #filter: ScopeFilter
  readonly #interner: Interner
  readonly #protocol: number
  readonly #names = new Map<number, string>()

  constructor(
    socket: RequestSocket,
    { filter, interner, protocol }: { filter: ScopeFilter; interner: Interner; protocol: number },
  ) {
    this.#socket = socket
    this.#filter = filter
    this.#interner = interner
    this.#protocol = protocol
  }

  /** Covers all tables that policy rules lead to now. */
  async routes(): Promise<KernelRoute[]> {
    this.#filter.tables = await this.#tables()
    const found: KernelRoute[] = []
    for (const family of [4, 6] as const) {
      const ofFamily = await dump(
        this.#socket,
        allOf(rt.messageType.getRoute, family, 0, 0),
        (message) => {
          const facts = readRoute(message)
          // Without IPv6, the kernel answers with IPv4 routes.
          if (facts?.family !== family || !this.#filter.admits(facts)) return undefined
          return this.#interner.route(
            facts,
            this.#filter.isOwned(facts),
            this.#filter.otherTable(facts),
          )
        },
      )
      for (const route of ofFamily) found.push(route)
    }
    return found
  }

  async links(): Promise<LinkFacts[]> {
    const links = await dump(
      this.#socket,
      (writer, seq) => writeLinkQuestion(writer, { ifindex: 0, seq }),
      readLink,
    )
    this.#names.clear()
    for (const { ifindex, name } of links) this.#names.set(ifindex, name)
    return links
  }

  async addresses(): Promise<KernelAddress[]> {
    const found: KernelAddress[] = []
    for (const family of [4, 6] as const) {
      const ofFamily = await dump(
        this.#socket,
        allOf(rt.messageType.getAddress, family, 0),
        (message) => {
          const facts = readAddress(message)
          if (facts?.family !== family) return undefined
          return {
            ...this.#interner.hostAddress(facts, this.#protocol),
            protocol: facts.protocol,
            scope: scopeOf(facts.scope),
            lasting: (facts.flags & unlasting[family]) === 0,
            isLearned: family === 6 && (facts.flags & rt.addressFlag.permanent) === 0,
          }
        },
      )
      found.push(...ofFamily)
    }
    return found
  }

  neighbours(table: NeighbourTable): Promise<NeighbourFacts[]> {
    return dump(this.#socket, allOf(rt.messageType.getNeighbour, table, 0, 0), (message) =>
      readNeighbour(message, table),
    )
  }

  /** Returns IPv6 routes from router advertisements in any table. */
  learned(): Promise<LearnedRoute[]> {
    return dump(this.#socket, allOf(rt.messageType.getRoute, 6, 0, 0), readLearned)
  }

  /** Returns the IPv6 addresses that links answer for. */
  proxied(): Promise<ProxiedNeighbour[]> {
    return dump(this.#socket, allOf(rt.messageType.getNeighbour, 6, 0, proxyWord), readProxied)
  }

  /** Returns one answer per destination, in order. */
  async lookUp(destinations: readonly Address[]): Promise<Lookup[]> {
    const asked = destinations.map((destination) => ({ destination, oif: 0 }))
    return this.#ask(asked, 'route', nowhere, (message) => this.#readLookup(message))
  }

  async lookUpNextHops(questions: readonly NextHopQuestion[]): Promise<NextHopAnswer[]> {
    const asked = questions.map(({ nextHop, ifindex }) => ({ destination: nextHop, oif: ifindex }))
    const lookups = await this.#ask(asked, 'route', nowhere, (message) => this.#readLookup(message))
    return questions.map((question, index) => {
      const { type, ifindex } = lookups[index] ?? nowhere
      // Without an interface, the kernel chooses an arbitrary link for a link-local address.
      const { nextHop } = question
      const isAnywhere = nextHop.family === 6 && isLinkLocal(nextHop) && question.ifindex === 0
      return { question, ifindex: type === 'link' && !isAnywhere ? ifindex : undefined }
    })
  }

  async lookUpUsage(questions: readonly UsageQuestion[]): Promise<UsageAnswer[]> {
    const asked = questions.map(({ destination }) => ({ destination, oif: 0 }))
    const none = { type: 'none', error: 'ENETUNREACH' } as const
    const entries = await this.#ask<RouteEntry>(asked, 'entry', none, (message) =>
      this.#readEntry(message),
    )
    return questions.map((question, index) => ({
      question,
      use: useOf(question, entries[index] ?? none, (ifindex) => this.#nameOf(ifindex)),
    }))
  }

  /** Returns one answer per question, in order. `none`: the answer if the kernel gives none that `read` understands. */
  async #ask<T>(
    questions: readonly LookupQuestion[],
    answer: 'route' | 'entry',
    none: T,
    read: (message: Message) => T | undefined,
  ): Promise<T[]> {
    const found: T[] = []
    for (let from = 0; from < questions.length; from += lookupsPerExchange) {
      const chunk = questions.slice(from, from + lookupsPerExchange)
      const ofChunk: T[] = new Array(chunk.length).fill(none)
      let shortage: string | undefined
      await this.#socket.ask(
        chunk.length,
        (writer, seq, place) => {
          const { destination, oif } = chunk[place] as LookupQuestion
          writeLookup(writer, destination, { seq, oif, answer })
        },
        (message, place) => {
          const failure = failureOf(message)
          if (failure === 'ENOMEM' || failure === 'ENOBUFS') shortage = failure
          const one = read(message)
          if (one !== undefined) ofChunk[place] = one
        },
      )
      // These errors prove nothing about the route.
      if (shortage) throw new NetlinkError(shortage, 'the kernel cannot look up a route')
      for (const one of ofChunk) found.push(one)
    }
    return found
  }

  /** An error means that there is no route, which is the default answer. */
  #readLookup(message: Message): Lookup | undefined {
    const facts = readLookup(message)
    if (facts === undefined) return undefined
    const { family, type, oif, gatewayAt, plain, preferredSourceAt } = facts
    const source =
      preferredSourceAt === 0
        ? undefined
        : this.#interner.address(message.data, family, preferredSourceAt)
    if (type === rt.routeType.local) return { type: 'own', ifindex: oif, source }
    if (type !== rt.routeType.unicast || oif === 0 || oif === rt.loopback) return nowhere
    return { type: gatewayAt === 0 && plain ? 'link' : 'gateway', ifindex: oif, source }
  }

  #readEntry(message: Message): RouteEntry | undefined {
    const failure = failureOf(message)
    if (failure !== undefined) return { type: 'none', error: failure }
    const facts = readLookup(message)
    if (facts === undefined) return undefined
    const isOwned = this.#filter.isOwned(facts)
    return {
      type: 'entry',
      route: this.#interner.route(facts, isOwned, this.#filter.otherTable(facts)),
      isDown: (facts.flags & (rt.nextHopFlag.dead | rt.nextHopFlag.linkDown)) !== 0,
    }
  }

  #nameOf(ifindex: number): string {
    return this.#names.get(ifindex) ?? `if${ifindex}`
  }

  /** Returns the tables of both families' rules. Without policy routing there are no rules, and all tables count. */
  async #tables(): Promise<ReadonlySet<number>> {
    const tables = new Set<number>()
    for (const family of [4, 6] as const) {
      const ofFamily = await dump(
        this.#socket,
        allOf(rt.messageType.getRule, family, 0, 0),
        readRuleTable,
      )
      for (const table of ofFamily) tables.add(table)
    }
    return tables
  }
}

function useOf(
  { key }: UsageQuestion,
  entry: RouteEntry,
  nameOf: (ifindex: number) => string,
): UsageAnswer['use'] {
  if (entry.type === 'none') return entry
  const { route, isDown } = entry
  const isOurs = route.owned && keyText(route) === keyText(key)
  if (isOurs) return { type: isDown ? 'dead' : 'ours' }
  const { prefix, otherTable, target } = route
  const ifindex = 'ifindex' in target ? target.ifindex : undefined
  return { type: 'other', route: routeText(route, nameOf), prefix, otherTable, ifindex }
}

function scopeOf(scope: number): KernelAddress['scope'] {
  if (scope === rt.routeScope.universe) return 'global'
  return scope === rt.routeScope.link ? 'link' : 'other'
}

/** For IPv4 the "temporary" bit means "secondary", which does not matter. */
const unlasting = {
  4: rt.addressFlag.deprecated,
  6:
    rt.addressFlag.temporary |
    rt.addressFlag.deprecated |
    rt.addressFlag.tentative |
    rt.addressFlag.duplicate,
} as const
