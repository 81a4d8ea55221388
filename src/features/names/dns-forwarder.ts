/** Passes queries to the first of the host's resolvers that answers. */

import packet from 'dns-packet'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import { type DnsExchange, sendQuery } from './exchange.ts'
import { type DnsTransport, rcode, rcodeOf } from './message.ts'
import { PerClientConcurrencyLimiter } from './per-client-concurrency-limiter.ts'
import type { ResolverOptions } from './resolv-conf.ts'

/** How long to wait before also querying the next resolver, unless resolv.conf sets a timeout. */
const failoverMs = 1_000
/**
 * The timeout of one query. It is shorter than glibc's 5 s retry interval. If resolv.conf sets a longer timeout, that
 * is used instead.
 */
const queryTimeoutMs = 4_000
/**
 * The interval between probes of an unresponsive resolver. Probing detects recovery without delaying client queries.
 */
const probeIntervalMs = 5_000
/**
 * The query that tests whether a resolver is alive. It asks for the root zone's NS records, which every resolver can
 * respond to immediately. Any response counts as success.
 */
const probeQuery = packet.encode({
  flags: packet.RECURSION_DESIRED,
  questions: [{ type: 'NS', name: '.' }],
})

interface Resolver {
  readonly address: string
  /** `suspect` means that a query timed out, and `down` that a probe timed out too. */
  state: 'untested' | 'up' | 'suspect' | 'down'
  /** The earliest time to probe this resolver again with a test query. Infinity while a probe is running. */
  nextProbeAt: Millis
}

export class DnsForwarder {
  readonly #clock: Clock
  readonly #port: number
  readonly #limiter = new PerClientConcurrencyLimiter({ each: 512, all: 1_024 })
  readonly #exchanges = new Set<DnsExchange>()
  #resolvers: readonly Resolver[] = []
  #options: ResolverOptions = {}

  constructor(clock: Clock, port: number) {
    this.#clock = clock
    this.#port = port
  }

  /** Updates the list of resolvers, and probes those that are not known to be up. Called every second. */
  updateResolvers(addresses: readonly string[], options: ResolverOptions): void {
    this.#options = options
    const known = new Map(this.#resolvers.map((each) => [each.address, each]))
    this.#resolvers = addresses.map(
      (address) => known.get(address) ?? { address, state: 'untested', nextProbeAt: 0 },
    )
    for (const resolver of this.#resolvers) void this.#probe(resolver)
  }

  /** The resolvers that are not known to be down, in their given order. */
  get usableResolvers(): string[] {
    return this.#resolvers.flatMap(({ address, state }) => (state === 'down' ? [] : address))
  }

  /** Resolves with undefined if no resolver answers, or the client has too many open queries. */
  async forward(
    query: Buffer,
    client: string,
    transport: DnsTransport,
  ): Promise<Buffer | undefined> {
    return this.#limiter.tryRun(client, () => this.#queryWithFailover(query, transport))
  }

  close(): void {
    this.#resolvers = []
    for (const each of this.#exchanges) each.close()
  }

  async #queryWithFailover(query: Buffer, transport: DnsTransport): Promise<Buffer | undefined> {
    const clock = this.#clock
    const { timeoutMs = failoverMs } = this.#options
    const exchanges: DnsExchange[] = []
    const final = Promise.withResolvers<Buffer>()
    let found: Buffer | undefined
    for (const resolver of this.#resolvers.toSorted((a, b) => rankOf(a) - rankOf(b))) {
      if (!this.#resolvers.includes(resolver)) continue
      const exchange = this.#query(resolver, query, transport)
      exchanges.push(exchange)
      const failoverTimeout = Promise.withResolvers<undefined>()
      const cancel = clock.schedule(clock.now() + timeoutMs, () =>
        failoverTimeout.resolve(undefined),
      )
      void exchange.response.then(
        (response) => response && isConclusiveResponse(response) && final.resolve(response),
      )
      const response = await Promise.race([
        final.promise,
        exchange.response,
        failoverTimeout.promise,
      ])
      cancel()
      if (!response) this.#markSuspect(resolver)
      found = response && isConclusiveResponse(response) ? response : undefined
      if (found) break
    }
    const all = Promise.all(exchanges.map(({ response }) => response))
    found ??= await Promise.race([final.promise, all.then((each) => each.find(Boolean))])
    for (const each of exchanges) each.close()
    return found
  }

  #query(resolver: Resolver, query: Buffer, transport: DnsTransport): DnsExchange {
    const clock = this.#clock
    const { isTcpOnly, timeoutMs = 0 } = this.#options
    const server = { host: resolver.address, port: this.#port }
    const exchange = sendQuery(query, server, isTcpOnly ? 'tcp' : transport)
    const cancel = clock.schedule(clock.now() + Math.max(queryTimeoutMs, timeoutMs), exchange.close)
    this.#exchanges.add(exchange)
    void exchange.response.then((response) => {
      cancel()
      this.#exchanges.delete(exchange)
      if (response) resolver.state = 'up'
    })
    return exchange
  }

  /**
   * Marks a resolver as suspect after a query times out, and probes it at once to see whether it is down. A timeout
   * alone does not prove that, because a single name may be slow to resolve.
   */
  #markSuspect(resolver: Resolver): void {
    if (resolver.state !== 'down') resolver.state = 'suspect'
    void this.#probe(resolver)
  }

  async #probe(resolver: Resolver): Promise<void> {
    const isDue = resolver.state !== 'up' && resolver.nextProbeAt <= this.#clock.now()
    if (!isDue || !this.#resolvers.includes(resolver)) return
    resolver.nextProbeAt = Number.POSITIVE_INFINITY
    const isAnswered = await this.#query(resolver, probeQuery, 'udp').response
    resolver.nextProbeAt = isAnswered ? 0 : this.#clock.now() + probeIntervalMs
    if (!isAnswered && resolver.state !== 'up') resolver.state = 'down'
  }
}

const rankOf = ({ state }: Resolver): number => ({ untested: 0, up: 0, suspect: 1, down: 2 })[state]

const isConclusiveResponse = (response: Buffer): boolean =>
  rcodeOf(response) !== rcode.servFail && rcodeOf(response) !== rcode.refused
