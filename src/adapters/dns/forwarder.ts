/** Passes queries to the host's resolvers unchanged, each from a port of its own. */

import { createSocket } from 'node:dgram'
import { connect, isIPv6 } from 'node:net'
import type { Millis } from '../../core/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import { framed, headerBytes, rcode, rcodeOf, type Transport, unframed } from './message.ts'
import { Shares } from './shares.ts'

/** After this time the next resolver is asked too. */
const patienceMs = 1_000
/** Less than the 5 s after which glibc asks again. */
const answerMs = 4_000
/** A resolver that gave no answer is asked last for this long. */
const distrustMs = 30_000

export class Forwarder {
  readonly #clock: Clock
  readonly #port: number
  readonly #shares = new Shares({ each: 128, all: 512 })
  /** When each resolver last failed, in the order of resolv.conf. */
  #failedAt = new Map<string, Millis>()
  readonly #closers = new Set<() => void>()

  constructor(clock: Clock, port: number) {
    this.#clock = clock
    this.#port = port
  }

  set resolvers(addresses: readonly string[]) {
    const never = Number.NEGATIVE_INFINITY
    this.#failedAt = new Map(addresses.map((each) => [each, this.#failedAt.get(each) ?? never]))
  }

  /** Resolves with undefined if no resolver answers, or the client has too many open queries. */
  forward(query: Buffer, client: string, transport: Transport): Promise<Buffer | undefined> {
    const { promise, resolve } = Promise.withResolvers<Buffer | undefined>()
    // The share lasts as long as a socket is open, which may be longer than the client waits.
    const asking = this.#shares.during(client, () => this.#askAll(query, transport, resolve))
    if (!asking) resolve(undefined)
    return promise
  }

  close(): void {
    this.resolvers = []
    for (const close of this.#closers) close()
  }

  async #askAll(
    query: Buffer,
    transport: Transport,
    answered: (response: Buffer | undefined) => void,
  ): Promise<void> {
    const clock = this.#clock
    const asked: Promise<Buffer | undefined>[] = []
    let isAnswered = false
    for (const resolver of this.#ordered()) {
      if (isAnswered || !this.#failedAt.has(resolver)) continue
      const turn = Promise.withResolvers<void>()
      const cancel = clock.schedule(clock.now() + patienceMs, turn.resolve)
      const heard = (response: Buffer | undefined) => {
        if (response && isFinal(response)) {
          isAnswered = true
          answered(response)
        }
        cancel()
        turn.resolve()
        return response
      }
      asked.push(this.#ask(resolver, query, transport).then(heard))
      await turn.promise
    }
    answered((await Promise.all(asked)).find((response) => response !== undefined))
  }

  #ordered(): string[] {
    const since = this.#clock.now() - distrustMs
    return [...this.#failedAt]
      .sort(([, a], [, b]) => Number(a > since) - Number(b > since))
      .map(([resolver]) => resolver)
  }

  async #ask(resolver: string, query: Buffer, transport: Transport): Promise<Buffer | undefined> {
    const clock = this.#clock
    const { promise, resolve } = Promise.withResolvers<Buffer | undefined>()
    const fail = () => resolve(undefined)
    const heard = (response: Buffer) => {
      if (response.length >= headerBytes && response.readUInt16BE(0) === query.readUInt16BE(0))
        resolve(response)
    }
    const exchange = { host: resolver, port: this.#port, query, heard, fail }
    const close = transport === 'udp' ? overUdp(exchange) : overTcp(exchange)
    const cancel = clock.schedule(clock.now() + answerMs, fail)
    this.#closers.add(fail)
    const response = await promise
    this.#closers.delete(fail)
    cancel()
    close()
    if (!response && this.#failedAt.has(resolver)) this.#failedAt.set(resolver, clock.now())
    return response
  }
}

const isFinal = (response: Buffer): boolean =>
  rcodeOf(response) !== rcode.servFail && rcodeOf(response) !== rcode.refused

interface Exchange {
  readonly host: string
  readonly port: number
  readonly query: Buffer
  heard(response: Buffer): void
  fail(): void
}

/** A connected socket hears only the resolver, and learns at once that its port is closed. */
function overUdp({ host, port, query, heard, fail }: Exchange): () => void {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  socket.on('error', fail).on('message', heard)
  socket.on('connect', () => socket.send(query, (error) => error && fail()))
  socket.connect(port, host)
  return () => socket.close()
}

function overTcp({ host, port, query, heard, fail }: Exchange): () => void {
  const socket = connect({ host, port })
  socket.write(framed(query))
  const read = async () => {
    for await (const response of unframed(socket)) heard(response)
  }
  read().then(fail, fail)
  return () => socket.destroy()
}
