/** Decides whether to refuse a DNS query, hold it, answer it from the cluster's names, or forward it. */

import { clusterDomain } from '../../../core/addresses/dns-names.ts'
import { type Clock, pollUntil, sleep } from '../../../ports/clock.ts'
import type { Asker, Directory } from '../core/directory.ts'
import { type ResolverStatus, statusName, type Upstream } from '../core/files.ts'
import { type Answer, answer } from '../core/lookup.ts'
import * as dns from '../message.ts'
import { FairLimit } from './fair-limit.ts'
import type { ForwardedQuery, Forwarder } from './forwarder.ts'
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
const recheck = { everyMs: 5 }
/** How long a name that gives way to an outside name waits for the upstream servers. */
const yieldMs = 500
/** A name without a dot, one that a search list has completed, a full name, or an address. */
const mayBeOwnName = /^(tasks\.)?[^.]*$|[A-Z][^a-z]*$|\.starling\.internal$|\.arpa$/

export class NameResponder implements DnsResponder {
  readonly #deps: NameResponderDeps
  readonly #held = new FairLimit(1_024)
  #holds = { askedBy: undefined as unknown, until: 0 }
  #turn = 0

  constructor(deps: NameResponderDeps) {
    this.#deps = deps
  }

  async isClientAllowed(client: string): Promise<boolean> {
    const isKnown = () => this.#deps.directory.askerAt(client) !== undefined
    await pollUntil(this.#deps.clock, () => isKnown() || !this.#isHeld(undefined, ''), recheck)
    return isKnown()
  }

  readonly respond: DnsResponder['respond'] = (bytes, client, transport) => {
    const query = dns.isQuery(bytes) ? dns.decodeQuery(bytes) : undefined
    if (!query || Buffer.isBuffer(query)) return query
    const { directory, forwarder, id } = this.#deps
    const asker = directory.askerAt(client)
    if (this.#isHeld(asker, query.name)) return this.#hold(query, { bytes, client, transport })
    if (!asker) return dns.encodeFailure(query, dns.rcode.refused)
    const { upstream } = asker
    if (!query.isInternetClass) {
      if (query.name !== statusName || !upstream) return dns.encodeFailure(query, dns.rcode.notImp)
      const status: ResolverStatus = { resolver: id, down: forwarder.findDown(upstream) }
      const data = JSON.stringify(status).match(/.{1,255}/g) ?? []
      return dns.encodeAnswer(query, [{ type: 'TXT', data }], transport)
    }
    this.#turn += 1
    const found = answer({ directory, asker, turn: this.#turn }, query.name, query.type)
    const own =
      found.kind !== 'outside' && dns.encodeAnswer(query, recordsOf(found, query), transport)
    if (upstream && (!own || (found.kind === 'addresses' && found.yields)))
      return this.#forward(query, { bytes, client, transport }, upstream, own)
    return own || dns.encodeFailure(query, dns.rcode.refused)
  }

  /** On a declared network any name may be a container's, even `example.com`, so all of a member's queries wait. */
  #isHeld(asker: Asker | undefined, name: string): boolean {
    const { self } = this.#deps.directory
    const joining = self?.isJoining && (asker?.declaration ? 'all' : 'names')
    const holds = asker ? asker.holds || joining : self?.isDockerPending && 'all'
    if (!holds) return false
    const now = this.#deps.clock.now()
    if (this.#holds.askedBy !== self) this.#holds = { askedBy: self, until: now + holdMsMax }
    return now < this.#holds.until && (holds === 'all' || mayBeOwnName.test(name))
  }

  #hold({ name }: dns.DnsQuery, { bytes, client, transport }: ForwardedQuery) {
    const { clock, directory } = this.#deps
    const dropping = new AbortController()
    const isOver = () => dropping.signal.aborted || !this.#isHeld(directory.askerAt(client), name)
    return this.#held
      .run(client, () => dropping.abort(), pollUntil(clock, isOver, recheck))
      .then(() => (dropping.signal.aborted ? undefined : this.respond(bytes, client, transport)))
  }

  /** `own` is the response if the outside does not have the name. */
  async #forward(
    query: dns.DnsQuery,
    sent: ForwardedQuery,
    upstream: Upstream,
    own: Buffer | false,
  ) {
    const { forwarder, clock } = this.#deps
    const forwarding = forwarder.forward(sent, upstream)
    const response = await Promise.race([forwarding, ...(own ? [sleep(clock, yieldMs)] : [])])
    if (own && (!response || dns.rcodeOf(response) !== dns.rcode.noError)) return own
    if (!response) return dns.encodeFailure(query, dns.rcode.servFail)
    return sent.transport === 'udp' ? dns.truncateIfTooLong(query, response) : response
  }
}

function recordsOf(found: Answer, { name, type }: dns.DnsQuery): dns.DnsRecord[] | undefined {
  if (found.kind === 'pointer') return type === 'PTR' ? [{ type, data: found.name }] : []
  // Unlike after NXDOMAIN, glibc and musl try no search domain after an alias that leads nowhere.
  if (found.kind === 'missing') return [{ type: 'CNAME', data: clusterDomain }]
  if (found.kind !== 'addresses') return undefined
  if (type === 'SOA' && name.toLowerCase() === clusterDomain) return [dns.soaRecord]
  const all = found.addresses.filter((each) => type === (each.includes(':') ? 'AAAA' : 'A'))
  if (all.length < 2) return all
  const places = new Map(all.map((each) => [each, Math.random()]))
  return all.sort((a, b) => (places.get(a) ?? 0) - (places.get(b) ?? 0))
}
