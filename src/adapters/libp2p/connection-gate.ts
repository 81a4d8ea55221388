/**
 * Decides which connections to accept. Half-open connections, handshakes and connections from unknown nodes are limited
 * per source address. Known nodes are always accepted.
 */

import type { MultiaddrConnection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import QuickLRU from 'quick-lru'
import { parseAddress, address as toText } from '../../core/ip/address.ts'
import type { NodeId } from '../../core/records/record.ts'
import { TokenBucket, type TokenBucketRate } from '../../core/step/token-bucket.ts'
import type { Clock } from '../../ports/clock.ts'
import { type ConcurrencyLimits, FairConcurrencyLimiter } from './fair-concurrency-limiter.ts'
import { socketOf } from './internals/connection.ts'
import type { RateLimitersByPeer } from './rate-limiters-by-peer.ts'

export interface ConnectionGateLimits {
  /**
   * Limits on connections that are still in their handshake. At the limit, the oldest connection is dropped. It is the
   * least likely to be genuine, because a real handshake takes only tens of milliseconds.
   */
  readonly halfOpen: ConcurrencyLimits
  /**
   * Limits on connections from unknown nodes. At the limit, the newest connection is dropped, so that a flood cannot
   * displace established connections.
   */
  readonly unknownNodes: ConcurrencyLimits
  readonly handshakes: TokenBucketRate
  /**
   * The maximum number of connections per peer. A peer can legitimately have several: both sides may dial at once, and
   * a peer that was cut off opens another when it returns.
   */
  readonly connectionsPerPeer: number
  readonly handshakeBytes: number
  /** Limits how fast this node reads bytes from each connection, once the handshake is done. */
  readonly readRate: TokenBucketRate
}

export const connectionGateLimits: ConnectionGateLimits = {
  halfOpen: { totalMax: 512, perAddressMax: 64, slotToEvict: 'first' },
  unknownNodes: { totalMax: 1_024, perAddressMax: 256, slotToEvict: 'last' },
  // The burst is large enough for a whole cluster that shares one IP address to dial this node at once.
  handshakes: { burst: 512, perMinute: 1_200 },
  connectionsPerPeer: 8,
  handshakeBytes: 65_536,
  // Allow a burst of 32 MiB, which is enough for the records of 4,000 nodes. The sustained rate is 0.5 MiB per second.
  readRate: { burst: 32 * 2 ** 20, perMinute: 30 * 2 ** 20 },
}

export interface ConnectionGateDeps {
  readonly clock: Clock
  readonly rateLimiters: RateLimitersByPeer
  readonly knows: (node: NodeId) => boolean
}

interface InboundConnection {
  readonly connection: MultiaddrConnection
  readonly address: string
  readonly bytes: TokenBucket
  handshakeBytes: number
  /** The id of the connecting node, or undefined until the handshake has revealed it. */
  peer: NodeId | undefined
}

/** The limit on source addresses whose handshake rate is tracked. Beyond it, the least recently used is forgotten. */
const trackedAddressesMax = 4_096

/** Decides which connections to allow, by implementing libp2p's connection gater interface. */
export class ConnectionGate {
  readonly #deps: ConnectionGateDeps
  readonly #limits: ConnectionGateLimits
  readonly #halfOpen: FairConcurrencyLimiter<InboundConnection>
  readonly #unknownNodeSlots: FairConcurrencyLimiter<InboundConnection>
  readonly #handshakeBuckets = new QuickLRU<string, TokenBucket>({ maxSize: trackedAddressesMax })
  readonly #inboundConnections = new Map<MultiaddrConnection, InboundConnection>()
  readonly #connectionCounts = new Map<NodeId, number>()

  constructor(deps: ConnectionGateDeps, limits: ConnectionGateLimits = connectionGateLimits) {
    this.#deps = deps
    this.#limits = limits
    this.#halfOpen = new FairConcurrencyLimiter(limits.halfOpen)
    this.#unknownNodeSlots = new FairConcurrencyLimiter(limits.unknownNodes)
  }

  readonly denyInboundConnection = (connection: MultiaddrConnection): boolean => {
    const address = rateLimitKeyOf(connection.remoteAddr)
    const now = this.#deps.clock.now()
    if (!this.#handshakeBucketFor(address).tryTake(1, now)) return true
    const bytes = new TokenBucket(this.#limits.readRate)
    const visitor: InboundConnection = {
      connection,
      address,
      bytes,
      handshakeBytes: 0,
      peer: undefined,
    }
    const { admitted, displaced } = this.#halfOpen.acquire(address, visitor)
    displaced?.connection.abort(new Error('too many connections without a handshake'))
    if (!admitted) return true
    this.#inboundConnections.set(connection, visitor)
    connection.addEventListener('close', () => this.#handleClose(visitor))
    this.#limitBytes(visitor)
    return false
  }

  readonly denyInboundEncryptedConnection = (
    peer: { toString(): string },
    connection: MultiaddrConnection,
  ): boolean => {
    const visitor = this.#inboundConnections.get(connection)
    if (!visitor) return true
    const id = peer.toString() as NodeId
    if (this.#deps.rateLimiters.limiterFor(id, visitor.address).isBanned) return true
    const others = this.#connectionCounts.get(id) ?? 0
    if (others >= this.#limits.connectionsPerPeer) return true
    visitor.peer = id
    this.#connectionCounts.set(id, others + 1)
    return false
  }

  readonly denyInboundUpgradedConnection = (
    _peer: unknown,
    connection: MultiaddrConnection,
  ): boolean => {
    const visitor = this.#inboundConnections.get(connection)
    if (!visitor?.peer) return true
    this.#halfOpen.release(visitor)
    if (this.#deps.knows(visitor.peer)) return false
    this.#releaseKnownNodeSlots()
    const { admitted, displaced } = this.#unknownNodeSlots.acquire(visitor.address, visitor)
    displaced?.connection.abort(new Error('too many strangers'))
    return !admitted
  }

  readonly denyOutboundConnection = (
    peer: { toString(): string },
    { remoteAddr }: MultiaddrConnection,
  ): boolean =>
    this.#deps.rateLimiters.limiterFor(peer.toString() as NodeId, rateLimitKeyOf(remoteAddr))
      .isBanned

  /**
   * Connections from unknown nodes (strangers) share a limited number of slots. Frees the slots of the nodes that have
   * become known since they connected.
   */
  #releaseKnownNodeSlots(): void {
    if (this.#unknownNodeSlots.size < this.#limits.unknownNodes.perAddressMax) return
    for (const visitor of [...this.#unknownNodeSlots.holders()]) {
      if (visitor.peer && this.#deps.knows(visitor.peer)) this.#unknownNodeSlots.release(visitor)
    }
  }

  #handleClose(visitor: InboundConnection): void {
    this.#inboundConnections.delete(visitor.connection)
    this.#halfOpen.release(visitor)
    this.#unknownNodeSlots.release(visitor)
    if (!visitor.peer) return
    const others = (this.#connectionCounts.get(visitor.peer) ?? 1) - 1
    if (others > 0) this.#connectionCounts.set(visitor.peer, others)
    else this.#connectionCounts.delete(visitor.peer)
  }

  #handshakeBucketFor(address: string): TokenBucket {
    const known = this.#handshakeBuckets.get(address)
    if (known) return known
    const bucket = new TokenBucket(this.#limits.handshakes)
    this.#handshakeBuckets.set(address, bucket)
    return bucket
  }

  /**
   * Enforces the byte limits by pausing the socket, which applies backpressure to the sender. libp2p does not undo
   * this, because it resumes only sockets that it has paused itself.
   */
  #limitBytes(visitor: InboundConnection): void {
    const { connection, bytes } = visitor
    const socket = socketOf(connection)
    socket.on('data', ({ length }: Buffer) => {
      if (visitor.peer === undefined) {
        visitor.handshakeBytes += length
        if (visitor.handshakeBytes > this.#limits.handshakeBytes)
          connection.abort(new Error('too much without a handshake'))
        return
      }
      const now = this.#deps.clock.now()
      const waitMs = bytes.charge(length, now)
      if (waitMs === 0 || socket.isPaused()) return
      socket.pause()
      this.#deps.clock.schedule(now + waitMs, () => socket.resume())
    })
  }
}

/**
 * Returns the key under which an address is rate-limited. For IPv6 this is the /64, because one host can use any number
 * of addresses in its /64.
 */
export function rateLimitKeyOf(address: Multiaddr): string {
  const parts = address.getComponents()
  const part = (name: string) => parts.find((each) => each.name === name)?.value
  const v4 = part('ip4')
  if (v4 !== undefined) return v4
  const { value } = parseAddress(part('ip6') ?? '') ?? { value: 0n }
  // Convert an IPv4-mapped address (::ffff:a.b.c.d), as reported by a dual-stack socket, back to IPv4. Reduce any
  // other IPv6 address to its /64.
  return value >> 32n === 0xffffn
    ? toText(4, value & 0xffff_ffffn).text
    : toText(6, (value >> 64n) << 64n).text
}
