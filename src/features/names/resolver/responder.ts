/** Decides whether to refuse a DNS query, hold it, answer it from the cluster's names, or forward it. */

import { clusterDomain } from '../../../core/addresses/dns-names.ts'
import type { Millis } from '../../../core/step/rng.ts'
import { type Clock, pollUntil, sleep } from '../../../ports/clock.ts'
import type { Asker, Directory } from '../core/directory.ts'
import { type ResolverStatus, statusName } from '../core/files.ts'
import { type Answer, answer } from '../core/lookup.ts'
import {
  type DnsLookupResult,
  type DnsQuery,
  type DnsTransport,
  decodeQuery,
  encodeFailure,
  encodeLookupResult,
  isQuery,
  rcode,
  rcodeOf,
  soaRecord,
  truncateIfTooLong,
} from '../message.ts'
import { FairLimit } from './fair-limit.ts'
import type { Forwarder } from './forwarder.ts'
import type { DnsResponder } from './listener.ts'

export interface NameResponderDeps {
  readonly directory: Directory
  readonly forwarder: Pick<Forwarder, 'forward' | 'findDown'>
  readonly clock: Clock
  /** As the agent knows this resolver. */
  readonly id: string
}

/** The agent ends a hold sooner, unless it has crashed. */
const holdMsMax = 10_000
const recheckMs = 5
/** How long a name that gives way to an outside name waits for the upstream servers. */
const yieldMs = 500

export class NameResponder implements DnsResponder {
  readonly #deps: NameResponderDeps
  readonly #held = new FairLimit(1_024)
  #holds: { readonly of: unknown; readonly until: Millis } = { of: undefined, until: 0 }
  #turn = 0

  constructor(deps: NameResponderDeps) {
    this.#deps = deps
  }

  async isClientAllowed(client: string): Promise<boolean> {
    const { clock, directory } = this.#deps
    const isDecided = () => directory.askerAt(client) !== undefined || !this.#isHeld(undefined)
    await pollUntil(clock, isDecided, { everyMs: recheckMs })
    return directory.askerAt(client) !== undefined
  }

  respond(
    bytes: Buffer,
    client: string,
    transport: DnsTransport,
  ): ReturnType<DnsResponder['respond']> {
    if (!isQuery(bytes)) return undefined
    const query = decodeQuery(bytes)
    if (Buffer.isBuffer(query)) return query
    const { directory } = this.#deps
    const { question } = query
    const asker = directory.askerAt(client)
    if (this.#isHeld(asker, query)) return this.#respondLater(query, client, transport)
    if (!asker) return encodeFailure(query, rcode.refused)
    if (question.class !== 'IN') return this.#respondWithStatus(query, asker, transport)
    this.#turn += 1
    const found = answer({ directory, asker, turn: this.#turn }, question.name, question.type)
    const own = found.kind === 'outside' ? undefined : toLookupResult(found, query)
    if (own && !('yields' in found && asker.upstream))
      return encodeLookupResult(query, own, transport)
    return this.#forward(query, { client, transport, asker }, own)
  }

  /** On a declared network any name may be a container's, even `example.com`, so all of a member's queries wait. */
  #isHeld(asker: Asker | undefined, query?: DnsQuery): boolean {
    const { clock, directory } = this.#deps
    const { self } = directory
    const joining = self?.isJoining && (asker?.declaration ? 'all' : 'names')
    const holds = asker ? asker.holds || joining : self?.isDockerPending && 'all'
    if (!holds) return false
    if (this.#holds.of !== self) this.#holds = { of: self, until: clock.now() + holdMsMax }
    const isConcerned = holds === 'all' || mayBeOwnName.test(query?.question.name ?? '')
    return isConcerned && clock.now() < this.#holds.until
  }

  #respondLater(query: DnsQuery, client: string, transport: DnsTransport) {
    const { clock, directory } = this.#deps
    let isDropped = false
    const drop = () => {
      isDropped = true
    }
    return this.#held.run(client, drop, async () => {
      const isOver = () => isDropped || !this.#isHeld(directory.askerAt(client), query)
      await pollUntil(clock, isOver, { everyMs: recheckMs })
      return isDropped ? undefined : this.respond(query.bytes, client, transport)
    })
  }

  #respondWithStatus(query: DnsQuery, { upstream }: Asker, transport: DnsTransport): Buffer {
    if (query.question.name !== statusName || !upstream) return encodeFailure(query, rcode.notImp)
    const { id, forwarder } = this.#deps
    const status: ResolverStatus = { resolver: id, down: forwarder.findDown(upstream) }
    const data = JSON.stringify(status).match(/.{1,255}/g) ?? []
    return encodeLookupResult(query, { answers: [{ type: 'TXT', data }], zone: '.' }, transport)
  }

  /** `fallback` is the answer if the outside does not have the name. */
  async #forward(
    query: DnsQuery,
    { client, transport, asker }: { client: string; transport: DnsTransport; asker: Asker },
    fallback: DnsLookupResult | undefined,
  ): Promise<Buffer> {
    const { forwarder, directory, clock } = this.#deps
    if (!asker.upstream) return encodeFailure(query, rcode.refused)
    // The client would show a search domain's mark in the canonical name.
    const isMarked = directory.searchDomains.some((each) => query.question.name.endsWith(each))
    const bytes = isMarked ? withLowerCaseName(query) : query.bytes
    const forwarding = forwarder.forward({ bytes, client, transport }, asker.upstream)
    const response = await (fallback
      ? Promise.race([forwarding, sleep(clock, yieldMs)])
      : forwarding)
    if (fallback && (!response || rcodeOf(response) !== rcode.noError))
      return encodeLookupResult(query, fallback, transport)
    return response
      ? truncateIfTooLong(query, response, transport)
      : encodeFailure(query, rcode.servFail)
  }
}

/** A name without a dot, one that a search list has completed, a full name, or an address. */
const mayBeOwnName = /^(tasks\.)?[^.]*$|[A-Z][^a-z]*$|\.starling\.internal$|\.arpa$/

function withLowerCaseName({ bytes, questionEnd }: DnsQuery): Buffer {
  const copy = Buffer.from(bytes)
  for (let at = 12; at < questionEnd - 4; at += 1)
    if ((copy[at] ?? 0) >= 0x41 && (copy[at] ?? 0) <= 0x5a) copy[at] = (copy[at] ?? 0) | 0x20
  return copy
}

function toLookupResult(
  found: Exclude<Answer, { kind: 'outside' }>,
  { question: { name: written, type } }: DnsQuery,
): DnsLookupResult {
  // RFC 8482 lets a server answer ANY with a single type.
  const isAsked = (wanted: string) => type === wanted || (type as string) === 'ANY'
  if (found.kind === 'addresses' && (type === 'AAAA' || isAsked('A'))) {
    const answers = found.addresses.filter((each) => each.includes(':') === (type === 'AAAA'))
    if (answers.length > 0) return { answers: shuffled(answers), zone: clusterDomain }
  }
  const name = written.toLowerCase()
  const isInCluster = `.${name}`.endsWith(`.${clusterDomain}`)
  const parent = name.slice(name.indexOf('.') + 1)
  const zone = isInCluster ? clusterDomain : found.kind === 'addresses' ? name : parent
  switch (found.kind) {
    case 'addresses':
      return { answers: name === clusterDomain && isAsked('SOA') ? [soaRecord] : [], zone }
    case 'pointer':
      return { answers: isAsked('PTR') ? [{ type: 'PTR', data: found.name }] : [], zone }
    // Unlike after NXDOMAIN, glibc and musl try no search domain after an alias that leads nowhere.
    case 'missing':
      return { answers: [{ type: 'CNAME', data: clusterDomain }], zone }
    default:
      return { answers: undefined, zone }
  }
}

const shuffled = (addresses: readonly string[]): readonly string[] =>
  addresses.length === 1
    ? addresses
    : addresses
        .map((address) => ({ address, place: Math.random() }))
        .sort((a, b) => a.place - b.place)
        .map(({ address }) => address)
