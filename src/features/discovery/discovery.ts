/**
 * Implements `Discovery` with multicast DNS. Sends queries with exponential backoff, and remembers the nodes that
 * respond.
 */

import { type Backoff, backoffMs } from '../../core/step/backoff.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Discovery, DiscoveryEvent, DiscoveryOptions } from '../../ports/discovery.ts'
import { findMulticastLink, isLinkLocalAddressString, type MulticastLink } from './link.ts'
import { DiscoveredNeighbours } from './neighbours.ts'
import {
  decodePacket,
  encodeQuery,
  encodeResponse,
  mdnsServiceNames,
  randomInstanceName,
  responseTtlMs,
} from './packet.ts'
import { type MulticastSocket, openSocket } from './socket.ts'

export interface MdnsOptions extends DiscoveryOptions {
  readonly open?: typeof openSocket
  readonly findLink?: typeof findMulticastLink
}

/** The intervals between queries, as in RFC 6762, 5.2. */
const pauses: Backoff = { minMs: 1_000, maxMs: 120_000 }
/** Random delay, so that hosts do not answer at the same moment (RFC 6762, 6). */
const answerMs = { least: 20, spread: 100 }
/** The minimum time between two of our mDNS responses. It limits the load that other hosts' queries can cause. */
const answerAgainMs = 1_000
/**
 * The limit on received packets per second. Above it, the socket is closed for `floodedMs`, so that a flood costs no
 * CPU time.
 */
const packetsMax = 250
const floodedMs = 10_000
/**
 * The delay before reopening a failed socket. Opening can fail for 1 to 2 s while a new IPv6 address undergoes
 * duplicate address detection. The retry must come soon, because a joining node waits only 3 s to discover others.
 */
const retryMs = 1_000

type Uplink = Parameters<Discovery['follow']>[0]

export class MdnsDiscovery implements Discovery {
  readonly #options: MdnsOptions
  /** Caches the mDNS names derived from the cluster keys, so that the keys are not hashed again for each packet. */
  #named: { readonly keys: readonly Uint8Array[]; readonly names: readonly string[] } | undefined
  readonly #instance = randomInstanceName()
  readonly #neighbours = new DiscoveredNeighbours()
  readonly #packets = { since: Number.NEGATIVE_INFINITY, count: 0 }
  #deliver: ((event: DiscoveryEvent) => void) | undefined
  #uplink: Uplink = { link: '', nextHops: [] }
  /** The interface and address that the multicast socket uses. Undefined while no socket is open. */
  #place: MulticastLink | undefined
  #socket: MulticastSocket | undefined
  #questions = 0
  #askAt: Millis = Number.POSITIVE_INFINITY
  #answerAt: Millis = Number.POSITIVE_INFINITY
  #answeredAt: Millis = Number.NEGATIVE_INFINITY
  /** How many announcements remain to be sent. A node announces itself twice on a new socket. */
  #announces = 0
  #cancel: (() => void) | undefined
  #failure: { readonly link: string; readonly reason: string } | undefined

  constructor(options: MdnsOptions) {
    this.#options = options
  }

  /** The cluster's mDNS names, which change when the key is rotated. */
  get #names(): readonly string[] {
    const keys = this.#options.clusterKeys()
    const before = this.#named
    if (before?.keys.length === keys.length && keys.every((key, at) => key === before.keys[at]))
      return before.names
    this.#named = { keys, names: mdnsServiceNames(this.#options.cluster, keys) }
    return this.#named.names
  }

  start(deliver: (event: DiscoveryEvent) => void): void {
    this.#deliver = deliver
  }

  follow(uplink: Uplink): void {
    this.#uplink = uplink
    this.#settle()
    this.#arm()
  }

  async stop(): Promise<void> {
    this.#deliver = undefined
    this.#cancel?.()
    if (this.#answeredAt > Number.NEGATIVE_INFINITY) await this.#announce(0)
    await this.#close()
  }

  /** Reopens the socket if the uplink or its addresses have changed. */
  #settle(): void {
    const { link, nextHops } = this.#uplink
    const { findLink: find = findMulticastLink, clock } = this.#options
    const place = link === '' ? undefined : find(link, nextHops)
    if (this.#socket && placeText(place) === placeText(this.#place)) return
    void this.#close()
    const isOtherLink = this.#place?.link !== place?.link
    if (isOtherLink && this.#neighbours.forget(Number.POSITIVE_INFINITY)) this.#report()
    this.#place = place
    if (!place) return this.#reportFailure(undefined)
    this.#open(place)
    this.#questions = 0
    this.#askAt = this.#soon(clock.now())
    this.#announces = 2
    this.#answerAt = this.#askAt
  }

  #open(place: MulticastLink): void {
    const { open = openSocket, clock } = this.#options
    const socket = open(place, {
      received: (bytes, sender, from) => {
        if (this.#socket === socket) this.#receive(bytes, sender, from)
      },
      failed: (reason) => {
        if (this.#socket !== socket) return
        this.#reportFailure({ link: place.link, reason })
        this.#pause(clock.now() + retryMs)
      },
    })
    this.#socket = socket
  }

  /** Closes the socket, and reopens it at `until`. */
  #pause(until: Millis): void {
    void this.#close()
    this.#askAt = until
    this.#arm()
  }

  async #close(): Promise<void> {
    const socket = this.#socket
    this.#socket = undefined
    this.#askAt = Number.POSITIVE_INFINITY
    this.#answerAt = Number.POSITIVE_INFINITY
    await socket?.close()
  }

  #receive(bytes: Uint8Array, sender: string, from: 'its-port' | 'another-port'): void {
    const now = this.#options.clock.now()
    if (this.#isFlooded(now)) return
    const packet = decodePacket(bytes, this.#names)
    if (!packet) return
    const { announcement, asks } = packet
    if (announcement) {
      if (announcement.instance === this.#instance || from === 'another-port') return
      if (isLinkLocalAddressString(sender)) return
      if (
        this.#neighbours.add({ address: sender, port: announcement.port }, announcement.forMs, now)
      )
        this.#report()
      return
    }
    // Another node has just sent the query that we would send, so postpone ours (RFC 6762, 7.3). Responses are
    // multicast, so one query serves the whole cluster.
    if (asks && this.#pauseMs >= pauses.maxMs) this.#askAt = now + this.#spread(this.#pauseMs)
    this.#answerSoon(now)
    this.#arm()
  }

  #answerSoon(now: Millis): void {
    const at = Math.max(this.#soon(now), this.#answeredAt + answerAgainMs)
    if (this.#options.port !== undefined) this.#answerAt = Math.min(this.#answerAt, at)
  }

  #isFlooded(now: Millis): boolean {
    if (now - this.#packets.since >= 1_000) {
      this.#packets.since = now
      this.#packets.count = 0
    }
    this.#packets.count += 1
    if (this.#packets.count <= packetsMax) return false
    const link = this.#uplink.link
    this.#reportFailure({ link, reason: `more than ${packetsMax} packets came in a second` })
    this.#pause(now + floodedMs)
    return true
  }

  #arm(): void {
    this.#cancel?.()
    const at = Math.min(this.#askAt, this.#answerAt)
    if (!Number.isFinite(at) || !this.#deliver) return
    this.#cancel = this.#options.clock.schedule(at, () => this.#wake())
  }

  #wake(): void {
    const now = this.#options.clock.now()
    if (this.#neighbours.forget(now)) this.#report()
    // Before each query, reopen the socket if it has been closed or the interface's addresses have changed.
    if (this.#askAt <= now) this.#settle()
    if (this.#askAt <= now) this.#ask(now)
    if (this.#answerAt <= now) this.#answer(now)
    this.#arm()
  }

  #ask(now: Millis): void {
    void this.#socket?.send(encodeQuery(this.#names))
    // If the socket has stayed open since an earlier query, it is working, so clear any reported failure.
    if (this.#questions > 0) this.#reportFailure(undefined)
    this.#askAt = now + this.#spread(this.#pauseMs)
    this.#questions += 1
  }

  #answer(now: Millis): void {
    this.#answerAt = Number.POSITIVE_INFINITY
    if (this.#options.port === undefined) return
    void this.#announce(responseTtlMs)
    this.#answeredAt = now
    this.#announces -= 1
    if (this.#announces > 0) this.#answerAt = now + answerAgainMs
  }

  async #announce(forMs: number): Promise<void> {
    const { port } = this.#options
    if (port === undefined) return
    await this.#socket?.send(encodeResponse(this.#names, { instance: this.#instance, port, forMs }))
  }

  #soon(now: Millis): Millis {
    return now + answerMs.least + answerMs.spread * this.#options.rng()
  }

  get #pauseMs(): number {
    return backoffMs(pauses, this.#questions + 1)
  }

  #spread(pauseMs: number): number {
    return pauseMs * (1 + this.#options.rng() / 4)
  }

  #report(): void {
    this.#deliver?.({ type: 'neighbours-found', neighbours: this.#neighbours.all })
  }

  #reportFailure(failure: { readonly link: string; readonly reason: string } | undefined): void {
    const before = this.#failure
    if (before?.link === failure?.link && before?.reason === failure?.reason) return
    this.#failure = failure
    const report = ({ link, reason }: NonNullable<typeof failure>, active: boolean) =>
      this.#deliver?.({
        type: 'problem-reported',
        report: { code: 'discovery-failed', subject: link, reason, active },
      })
    if (before && before.link !== failure?.link) report(before, false)
    if (failure) report(failure, true)
  }
}

const placeText = (at: MulticastLink | undefined): string =>
  at ? [at.link, at.interface, at.source, ...at.networks.map(({ text }) => text)].join(' ') : ''
