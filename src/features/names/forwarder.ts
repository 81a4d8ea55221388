/** Passes queries to the first of the host's resolvers that answers. */

import packet from 'dns-packet'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import { type Exchange, exchange } from './exchange.ts'
import { rcode, rcodeOf, type Transport } from './message.ts'
import type { ResolverOptions } from './resolv-conf.ts'
import { Shares } from './shares.ts'

/** After this time the next resolver is asked too, unless resolv.conf has a timeout. */
const patienceMs = 1_000
/** Less than the 5 s after which glibc asks again. A longer timeout in resolv.conf replaces it. */
const answerMs = 4_000
/** Interval between probes of a resolver that does not answer, so that no client has to try it. */
const probeMs = 5_000
/** Every resolver has some response to this at hand, and any response will do. */
const probeQuery = packet.encode({
  flags: packet.RECURSION_DESIRED,
  questions: [{ type: 'NS', name: '.' }],
})

interface Resolver {
  readonly address: string
  /** `suspect`: a query got no response in time. `down`: nor did a probe. */
  state: 'untested' | 'up' | 'suspect' | 'down'
  /** Infinite while a probe runs. */
  probeAt: Millis
}

export class Forwarder {
  readonly #clock: Clock
  readonly #port: number
  readonly #shares = new Shares({ each: 512, all: 1_024 })
  readonly #exchanges = new Set<Exchange>()
  #resolvers: readonly Resolver[] = []
  #options: ResolverOptions = {}

  constructor(clock: Clock, port: number) {
    this.#clock = clock
    this.#port = port
  }

  /** Called every second with the present resolvers. Probes those that may not answer. */
  follow(addresses: readonly string[], options: ResolverOptions): void {
    this.#options = options
    const known = new Map(this.#resolvers.map((each) => [each.address, each]))
    this.#resolvers = addresses.map(
      (address) => known.get(address) ?? { address, state: 'untested', probeAt: 0 },
    )
    for (const resolver of this.#resolvers) void this.#probe(resolver)
  }

  /** The resolvers that are not known to be down, in their given order. */
  get usable(): string[] {
    return this.#resolvers.flatMap(({ address, state }) => (state === 'down' ? [] : address))
  }

  /** Resolves with undefined if no resolver answers, or the client has too many open queries. */
  async forward(query: Buffer, client: string, transport: Transport): Promise<Buffer | undefined> {
    return this.#shares.during(client, () => this.#askAll(query, transport))
  }

  close(): void {
    this.#resolvers = []
    for (const each of this.#exchanges) each.close()
  }

  async #askAll(query: Buffer, transport: Transport): Promise<Buffer | undefined> {
    const clock = this.#clock
    const { timeoutMs = patienceMs } = this.#options
    const asked: Exchange[] = []
    const final = Promise.withResolvers<Buffer>()
    let found: Buffer | undefined
    for (const resolver of this.#resolvers.toSorted((a, b) => rankOf(a) - rankOf(b))) {
      if (!this.#resolvers.includes(resolver)) continue
      const one = this.#ask(resolver, query, transport)
      asked.push(one)
      const turn = Promise.withResolvers<undefined>()
      const cancel = clock.schedule(clock.now() + timeoutMs, () => turn.resolve(undefined))
      void one.response.then((response) => response && isFinal(response) && final.resolve(response))
      const response = await Promise.race([final.promise, one.response, turn.promise])
      cancel()
      if (!response) this.#suspect(resolver)
      found = response && isFinal(response) ? response : undefined
      if (found) break
    }
    const all = Promise.all(asked.map(({ response }) => response))
    found ??= await Promise.race([final.promise, all.then((each) => each.find(Boolean))])
    for (const each of asked) each.close()
    return found
  }

  #ask(resolver: Resolver, query: Buffer, transport: Transport): Exchange {
    const clock = this.#clock
    const { isTcpOnly, timeoutMs = 0 } = this.#options
    const server = { host: resolver.address, port: this.#port }
    const asked = exchange(query, server, isTcpOnly ? 'tcp' : transport)
    const cancel = clock.schedule(clock.now() + Math.max(answerMs, timeoutMs), asked.close)
    this.#exchanges.add(asked)
    void asked.response.then((response) => {
      cancel()
      this.#exchanges.delete(asked)
      if (response) resolver.state = 'up'
    })
    return asked
  }

  /** One slow name proves little, so a probe decides at once whether the resolver keeps its place. */
  #suspect(resolver: Resolver): void {
    if (resolver.state !== 'down') resolver.state = 'suspect'
    void this.#probe(resolver)
  }

  async #probe(resolver: Resolver): Promise<void> {
    const isDue = resolver.state !== 'up' && resolver.probeAt <= this.#clock.now()
    if (!isDue || !this.#resolvers.includes(resolver)) return
    resolver.probeAt = Number.POSITIVE_INFINITY
    const isAnswered = await this.#ask(resolver, probeQuery, 'udp').response
    resolver.probeAt = isAnswered ? 0 : this.#clock.now() + probeMs
    if (!isAnswered && resolver.state !== 'up') resolver.state = 'down'
  }
}

const rankOf = ({ state }: Resolver): number => ({ untested: 0, up: 0, suspect: 1, down: 2 })[state]

const isFinal = (response: Buffer): boolean =>
  rcodeOf(response) !== rcode.servFail && rcodeOf(response) !== rcode.refused
