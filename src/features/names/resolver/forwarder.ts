/** Passes queries to the first upstream server that answers. */

import packet from 'dns-packet'
import type { Millis } from '../../../core/step/rng.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { Upstream } from '../core/files.ts'
import { type DnsExchange, sendQuery } from '../exchange.ts'
import { type DnsTransport, rcode, rcodeOf } from '../message.ts'
import { FairLimit } from './fair-limit.ts'

/** How long to wait before also asking the next server, unless resolv.conf sets a timeout. */
const failoverMs = 1_000
/** Shorter than glibc's 5 s between retries. A longer timeout in resolv.conf takes its place. */
const queryTimeoutMs = 4_000
const probeIntervalMs = 5_000
/** Every server can respond at once to a query for the root's name servers. Any response counts. */
const probeQuery = packet.encode({
  flags: packet.RECURSION_DESIRED,
  questions: [{ type: 'NS', name: '.' }],
})

interface Server {
  readonly address: string
  /** `suspect` means that a query timed out, and `down` that a probe timed out too. */
  state: 'untested' | 'up' | 'suspect' | 'down'
  /** Infinity while a probe is running. */
  nextProbeAt: Millis
}

export interface ForwardedQuery {
  readonly bytes: Buffer
  readonly client: string
  readonly transport: DnsTransport
}

export class Forwarder {
  readonly #clock: Clock
  readonly #port: number
  readonly #limit = new FairLimit(1_024)
  readonly #servers = new Map<string, Server>()

  constructor(clock: Clock, port: number) {
    this.#clock = clock
    this.#port = port
  }

  /** Probes the servers that are not known to be up, and returns those that are known to be down. */
  findDown(upstream: Upstream): string[] {
    const servers = upstream.servers.map(this.#serverAt)
    for (const server of servers) void this.#probe(server, upstream)
    return servers.flatMap(({ address, state }) => (state === 'down' ? address : []))
  }

  /** Resolves with undefined if no server answers. */
  forward(query: ForwardedQuery, upstream: Upstream): Promise<Buffer | undefined> {
    const final = Promise.withResolvers<Buffer | undefined>()
    const work = this.#queryWithFailover(query, upstream, final)
    return this.#limit.run(query.client, () => final.resolve(undefined), work)
  }

  async #queryWithFailover(
    { bytes, transport }: ForwardedQuery,
    upstream: Upstream,
    final: PromiseWithResolvers<Buffer | undefined>,
  ): Promise<Buffer | undefined> {
    const clock = this.#clock
    const exchanges: DnsExchange[] = []
    const ended = final.promise.then(() => 'ended' as const)
    // Only a probe moves a server back. Otherwise one client's silent zone would change the answers of all.
    const servers = upstream.servers
      .map(this.#serverAt)
      .sort((a, b) => Number(a.state === 'down') - Number(b.state === 'down'))
    for (const server of servers) if (server.state === 'down') void this.#probe(server, upstream)
    for (const server of servers) {
      const exchange = this.#query(server, upstream, { bytes, transport })
      exchanges.push(exchange)
      const silence = Promise.withResolvers<undefined>()
      const cancel = clock.schedule(clock.now() + (upstream.timeoutMs ?? failoverMs), () =>
        silence.resolve(undefined),
      )
      const inconclusive = exchange.response.then<Buffer | undefined | 'ended'>((response) => {
        if (!response || !isConclusive(response)) return response
        final.resolve(response)
        return ended
      })
      const outcome = await Promise.race([ended, inconclusive, silence.promise])
      cancel()
      if (outcome === 'ended') break
      if (!outcome && server.state !== 'down') server.state = 'suspect'
      void this.#probe(server, upstream)
    }
    const all = Promise.all(exchanges.map(({ response }) => response))
    const found = await Promise.race([final.promise, all.then((each) => each.find(Boolean))])
    for (const each of exchanges) each.close()
    return found
  }

  #query(
    server: Server,
    { isTcpOnly, timeoutMs = 0 }: Upstream,
    { bytes, transport }: Omit<ForwardedQuery, 'client'>,
  ): DnsExchange {
    const clock = this.#clock
    const destination = { host: server.address, port: this.#port }
    const exchange = sendQuery(bytes, destination, isTcpOnly ? 'tcp' : transport)
    const cancel = clock.schedule(clock.now() + Math.max(queryTimeoutMs, timeoutMs), exchange.close)
    void exchange.response.then((response) => {
      cancel()
      if (response) server.state = 'up'
    })
    return exchange
  }

  async #probe(server: Server, upstream: Upstream): Promise<void> {
    if (server.state === 'up' || server.nextProbeAt > this.#clock.now()) return
    server.nextProbeAt = Number.POSITIVE_INFINITY
    const probe = this.#query(server, upstream, { bytes: probeQuery, transport: 'udp' })
    const isAnswered = await probe.response
    server.nextProbeAt = isAnswered ? 0 : this.#clock.now() + probeIntervalMs
    if (!isAnswered && this.#servers.get(server.address)?.state !== 'up') server.state = 'down'
  }

  readonly #serverAt = (address: string): Server => {
    const server = this.#servers.get(address) ?? { address, state: 'untested', nextProbeAt: 0 }
    this.#servers.set(address, server)
    return server
  }
}

const isConclusive = (response: Buffer): boolean =>
  rcodeOf(response) !== rcode.servFail && rcodeOf(response) !== rcode.refused
