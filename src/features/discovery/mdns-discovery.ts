/**
 * Implements `Discovery` with multicast DNS. Sends queries with exponential backoff, and remembers the nodes that
 * respond.
 */

import { type Backoff, backoffMs } from '../../core/step/backoff.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Discovery, DiscoveryEvent, DiscoveryOptions } from '../../ports/discovery.ts'
import { DiscoveredNeighbours } from './discovered-neighbours.ts'
import { findMulticastLink, isLinkLocalAddressString, type MulticastLink } from './link.ts'
import {
  decodePacket,
  encodeQuery,
  encodeResponse,
  mdnsServiceNames,
  randomInstanceName,
  responseTtlMs,
} from './packet.ts'
import { type MulticastSocket, openMulticastSocket } from './socket.ts'

export interface MdnsOptions extends DiscoveryOptions {
  readonly open?: typeof openMulticastSocket
  readonly findLink?: typeof findMulticastLink
}

/** The intervals between queries, as in RFC 6762, 5.2. */
const queryBackoff: Backoff = { minMs: 1_000, maxMs: 120_000 }
/** Random delay, so that hosts do not answer at the same moment (RFC 6762, 6). */
const responseDelayMs = { min: 20, jitter: 100 }
/** The minimum time between two of our mDNS responses. It limits the load that other hosts' queries can cause. */
const responseIntervalMsMin = 1_000
/**
 * The limit on received packets per second. Above it, the socket is closed for `floodPauseMs`, so that a flood costs no
 * CPU time.
 */
const packetsPerSecondMax = 250
const floodPauseMs = 10_000
/**
 * The delay before reopening a failed socket. Opening can fail for 1 to 2 s while a new IPv6 address undergoes
 * duplicate address detection. The retry must come soon, because a joining node waits only 3 s to discover others.
 */
const reopenDelayMs = 1_000

type Uplink = Parameters<Discovery['setUplink']>[0]

export class MdnsDiscovery implements Discovery {
  readonly #options: MdnsOptions
  /** Caches the mDNS names derived from the cluster keys, so that the keys are not hashed again for each packet. */
  #cachedServiceNames:
    | { readonly keys: readonly Uint8Array[]; readonly names: readonly string[] }
    | undefined
  readonly #instance = randomInstanceName()
  readonly #neighbours = new DiscoveredNeighbours()
  readonly #packets = { since: Number.NEGATIVE_INFINITY, count: 0 }
  #deliver: ((event: DiscoveryEvent) => void) | undefined
  #uplink: Uplink = { link: '', nextHops: [] }
  /** The interface and address that the multicast socket uses. Undefined while no socket is open. */
  #multicastLink: MulticastLink | undefined
  #socket: MulticastSocket | undefined
  #queriesSent = 0
  #nextQueryAt: Millis = Number.POSITIVE_INFINITY
  #nextResponseAt: Millis = Number.POSITIVE_INFINITY
  #lastResponseAt: Millis = Number.NEGATIVE_INFINITY
  /** How many announcements remain to be sent. A node announces itself twice on a new socket. */
  #announcementsLeft = 0
  #cancelTimer: (() => void) | undefined
  #failure: { readonly link: string; readonly reason: string } | undefined

  constructor(options: MdnsOptions) {
    this.#options = options
  }

  /** The cluster's mDNS names, which change when the key is rotated. */
  get #serviceNames(): readonly string[] {
    const keys = this.#options.clusterKeys()
    const before = this.#cachedServiceNames
    if (before?.keys.length === keys.length && keys.every((key, at) => key === before.keys[at]))
      return before.names
    this.#cachedServiceNames = { keys, names: mdnsServiceNames(this.#options.cluster, keys) }
    return this.#cachedServiceNames.names
  }

  start(deliver: (event: DiscoveryEvent) => void): void {
    this.#deliver = deliver
  }

  setUplink(uplink: Uplink): void {
    this.#uplink = uplink
    this.#reopenSocketIfNeeded()
    this.#armTimer()
  }

  async stop(): Promise<void> {
    this.#deliver = undefined
    this.#cancelTimer?.()
    if (this.#lastResponseAt > Number.NEGATIVE_INFINITY) await this.#announce(0)
    await this.#close()
  }

  /** Reopens the socket if the uplink or its addresses have changed. */
  #reopenSocketIfNeeded(): void {
    const { link, nextHops } = this.#uplink
    const { findLink: find = findMulticastLink, clock } = this.#options
    const multicastLink = link === '' ? undefined : find(link, nextHops)
    if (this.#socket && multicastLinkKey(multicastLink) === multicastLinkKey(this.#multicastLink))
      return
    void this.#close()
    const isOtherLink = this.#multicastLink?.link !== multicastLink?.link
    if (isOtherLink && this.#neighbours.removeExpired(Number.POSITIVE_INFINITY))
      this.#reportNeighbours()
    this.#multicastLink = multicastLink
    if (!multicastLink) return this.#reportFailure(undefined)
    this.#open(multicastLink)
    this.#queriesSent = 0
    this.#nextQueryAt = this.#jitteredSendTime(clock.now())
    this.#announcementsLeft = 2
    this.#nextResponseAt = this.#nextQueryAt
  }

  #open(multicastLink: MulticastLink): void {
    const { open = openMulticastSocket, clock } = this.#options
    const socket = open(multicastLink, {
      onPacket: (bytes, sender, from) => {
        if (this.#socket === socket) this.#receive(bytes, sender, from)
      },
      onError: (reason) => {
        if (this.#socket !== socket) return
        this.#reportFailure({ link: multicastLink.link, reason })
        this.#closeSocketUntil(clock.now() + reopenDelayMs)
      },
    })
    this.#socket = socket
  }

  /** Closes the socket, and reopens it at `until`. */
  #closeSocketUntil(until: Millis): void {
    void this.#close()
    this.#nextQueryAt = until
    this.#armTimer()
  }

  async #close(): Promise<void> {
    const socket = this.#socket
    this.#socket = undefined
    this.#nextQueryAt = Number.POSITIVE_INFINITY
    this.#nextResponseAt = Number.POSITIVE_INFINITY
    await socket?.close()
  }

  #receive(bytes: Uint8Array, sender: string, from: 'its-port' | 'another-port'): void {
    const now = this.#options.clock.now()
    if (this.#isFlooded(now)) return
    const packet = decodePacket(bytes, this.#serviceNames)
    if (!packet) return
    const { announcement, queriesAllNames } = packet
    if (announcement) {
      if (announcement.instance === this.#instance || from === 'another-port') return
      if (isLinkLocalAddressString(sender)) return
      if (
        this.#neighbours.add({ address: sender, port: announcement.port }, announcement.ttlMs, now)
      )
        this.#reportNeighbours()
      return
    }
    // Another node has just sent the query that we would send, so postpone ours (RFC 6762, 7.3). Responses are
    // multicast, so one query serves the whole cluster.
    if (queriesAllNames && this.#queryIntervalMs >= queryBackoff.maxMs)
      this.#nextQueryAt = now + this.#addJitter(this.#queryIntervalMs)
    this.#scheduleResponse(now)
    this.#armTimer()
  }

  #scheduleResponse(now: Millis): void {
    const at = Math.max(this.#jitteredSendTime(now), this.#lastResponseAt + responseIntervalMsMin)
    if (this.#options.port !== undefined) this.#nextResponseAt = Math.min(this.#nextResponseAt, at)
  }

  #isFlooded(now: Millis): boolean {
    if (now - this.#packets.since >= 1_000) {
      this.#packets.since = now
      this.#packets.count = 0
    }
    this.#packets.count += 1
    if (this.#packets.count <= packetsPerSecondMax) return false
    const link = this.#uplink.link
    this.#reportFailure({
      link,
      reason: `more than ${packetsPerSecondMax} packets came in a second`,
    })
    this.#closeSocketUntil(now + floodPauseMs)
    return true
  }

  #armTimer(): void {
    this.#cancelTimer?.()
    const at = Math.min(this.#nextQueryAt, this.#nextResponseAt)
    if (!Number.isFinite(at) || !this.#deliver) return
    this.#cancelTimer = this.#options.clock.schedule(at, () => this.#handleTimer())
  }

  #handleTimer(): void {
    const now = this.#options.clock.now()
    if (this.#neighbours.removeExpired(now)) this.#reportNeighbours()
    // Before each query, reopen the socket if it has been closed or the interface's addresses have changed.
    if (this.#nextQueryAt <= now) this.#reopenSocketIfNeeded()
    if (this.#nextQueryAt <= now) this.#sendQuery(now)
    if (this.#nextResponseAt <= now) this.#sendResponse(now)
    this.#armTimer()
  }

  #sendQuery(now: Millis): void {
    void this.#socket?.send(encodeQuery(this.#serviceNames))
    // If the socket has stayed open since an earlier query, it is working, so clear any reported failure.
    if (this.#queriesSent > 0) this.#reportFailure(undefined)
    this.#nextQueryAt = now + this.#addJitter(this.#queryIntervalMs)
    this.#queriesSent += 1
  }

  #sendResponse(now: Millis): void {
    this.#nextResponseAt = Number.POSITIVE_INFINITY
    if (this.#options.port === undefined) return
    void this.#announce(responseTtlMs)
    this.#lastResponseAt = now
    this.#announcementsLeft -= 1
    if (this.#announcementsLeft > 0) this.#nextResponseAt = now + responseIntervalMsMin
  }

  async #announce(ttlMs: number): Promise<void> {
    const { port } = this.#options
    if (port === undefined) return
    await this.#socket?.send(
      encodeResponse(this.#serviceNames, { instance: this.#instance, port, ttlMs }),
    )
  }

  #jitteredSendTime(now: Millis): Millis {
    return now + responseDelayMs.min + responseDelayMs.jitter * this.#options.rng()
  }

  get #queryIntervalMs(): number {
    return backoffMs(queryBackoff, this.#queriesSent + 1)
  }

  #addJitter(pauseMs: number): number {
    return pauseMs * (1 + this.#options.rng() / 4)
  }

  #reportNeighbours(): void {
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

const multicastLinkKey = (at: MulticastLink | undefined): string =>
  at ? [at.link, at.interface, at.source, ...at.networks.map(({ text }) => text)].join(' ') : ''
