/**
 * Decides which connections to accept. Addresses share the places for half-open connections, handshakes and unknown
 * nodes. Known nodes are always accepted.
 */

import type { MultiaddrConnection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import QuickLRU from 'quick-lru'
import { parseAddress, address as toText } from '../../core/ip/address.ts'
import type { NodeId } from '../../core/records/record.ts'
import { Bucket, type Rate } from '../../core/step/bucket.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Accounts } from './accounts.ts'
import { socketOf } from './internals/connection.ts'
import { Shares, type SharesLimits } from './shares.ts'

export interface GateLimits {
  /** Connections during their handshake. It takes tens of ms, so the oldest one is the least likely to be genuine. */
  readonly halfOpen: SharesLimits
  /** Connections of unknown nodes. The newest one loses its place, so that nobody can displace earlier ones. */
  readonly strangers: SharesLimits
  readonly handshakes: Rate
  /**
   * Connections per node. Two nodes that dial each other have two, and a node that was cut off returns with a new one.
   */
  readonly ofPeer: number
  readonly handshakeBytes: number
  /** Rate afterwards, per connection. It is not read any faster. */
  readonly bytes: Rate
}

export const gateLimits: GateLimits = {
  halfOpen: { most: 512, mostEach: 64, loser: 'first' },
  strangers: { most: 1_024, mostEach: 256, loser: 'last' },
  // Allows a cluster behind one address to dial its seed all at once.
  handshakes: { burst: 512, perMinute: 1_200 },
  ofPeer: 8,
  handshakeBytes: 65_536,
  // Allows the records of 4,000 nodes at once, and then 0.5 MiB per second.
  bytes: { burst: 32 * 2 ** 20, perMinute: 30 * 2 ** 20 },
}

export interface GateHost {
  readonly clock: Clock
  readonly accounts: Accounts
  readonly knows: (node: NodeId) => boolean
}

interface Visitor {
  readonly connection: MultiaddrConnection
  readonly address: string
  readonly bytes: Bucket
  handshakeBytes: number
  /** Undefined until the handshake has revealed it. */
  peer: NodeId | undefined
}

/** Beyond this many addresses, the one that was idle longest is forgotten. */
const addressesMax = 4_096

/** The methods implement libp2p's connection gater. */
export class Gate {
  readonly #host: GateHost
  readonly #limits: GateLimits
  readonly #halfOpen: Shares<Visitor>
  readonly #strangers: Shares<Visitor>
  readonly #handshakes = new QuickLRU<string, Bucket>({ maxSize: addressesMax })
  readonly #visitors = new Map<MultiaddrConnection, Visitor>()
  readonly #connections = new Map<NodeId, number>()

  constructor(host: GateHost, limits: GateLimits = gateLimits) {
    this.#host = host
    this.#limits = limits
    this.#halfOpen = new Shares(limits.halfOpen)
    this.#strangers = new Shares(limits.strangers)
  }

  readonly denyInboundConnection = (connection: MultiaddrConnection): boolean => {
    const address = addressKey(connection.remoteAddr)
    const now = this.#host.clock.now()
    if (!this.#handshakesOf(address).use(1, now)) return true
    const bytes = new Bucket(this.#limits.bytes)
    const visitor: Visitor = { connection, address, bytes, handshakeBytes: 0, peer: undefined }
    const { admitted, displaced } = this.#halfOpen.take(address, visitor)
    displaced?.connection.abort(new Error('too many connections without a handshake'))
    if (!admitted) return true
    this.#visitors.set(connection, visitor)
    connection.addEventListener('close', () => this.#closed(visitor))
    this.#limitBytes(visitor)
    return false
  }

  readonly denyInboundEncryptedConnection = (
    peer: { toString(): string },
    connection: MultiaddrConnection,
  ): boolean => {
    const visitor = this.#visitors.get(connection)
    if (!visitor) return true
    const id = peer.toString() as NodeId
    if (this.#host.accounts.of(id, visitor.address).isBanned) return true
    const others = this.#connections.get(id) ?? 0
    if (others >= this.#limits.ofPeer) return true
    visitor.peer = id
    this.#connections.set(id, others + 1)
    return false
  }

  readonly denyInboundUpgradedConnection = (
    _peer: unknown,
    connection: MultiaddrConnection,
  ): boolean => {
    const visitor = this.#visitors.get(connection)
    if (!visitor?.peer) return true
    this.#halfOpen.free(visitor)
    if (this.#host.knows(visitor.peer)) return false
    this.#forgetKnown()
    const { admitted, displaced } = this.#strangers.take(visitor.address, visitor)
    displaced?.connection.abort(new Error('too many strangers'))
    return !admitted
  }

  readonly denyOutboundConnection = (
    peer: { toString(): string },
    { remoteAddr }: MultiaddrConnection,
  ): boolean => this.#host.accounts.of(peer.toString() as NodeId, addressKey(remoteAddr)).isBanned

  /** Frees the places of unknown nodes that have become known. */
  #forgetKnown(): void {
    if (this.#strangers.size < this.#limits.strangers.mostEach) return
    for (const visitor of [...this.#strangers.holders()]) {
      if (visitor.peer && this.#host.knows(visitor.peer)) this.#strangers.free(visitor)
    }
  }

  #closed(visitor: Visitor): void {
    this.#visitors.delete(visitor.connection)
    this.#halfOpen.free(visitor)
    this.#strangers.free(visitor)
    if (!visitor.peer) return
    const others = (this.#connections.get(visitor.peer) ?? 1) - 1
    if (others > 0) this.#connections.set(visitor.peer, others)
    else this.#connections.delete(visitor.peer)
  }

  #handshakesOf(address: string): Bucket {
    const known = this.#handshakes.get(address)
    if (known) return known
    const bucket = new Bucket(this.#limits.handshakes)
    this.#handshakes.set(address, bucket)
    return bucket
  }

  /** Pauses the socket, which the layers above resume only if they paused it. Unread data stays with the sender. */
  #limitBytes(visitor: Visitor): void {
    const { connection, bytes } = visitor
    const socket = socketOf(connection)
    socket.on('data', ({ length }: Buffer) => {
      if (visitor.peer === undefined) {
        visitor.handshakeBytes += length
        if (visitor.handshakeBytes > this.#limits.handshakeBytes)
          connection.abort(new Error('too much without a handshake'))
        return
      }
      const now = this.#host.clock.now()
      const waitMs = bytes.owe(length, now)
      if (waitMs === 0 || socket.isPaused()) return
      socket.pause()
      this.#host.clock.schedule(now + waitMs, () => socket.resume())
    })
  }
}

/** Uses the /64 for IPv6, because one host can have any number of addresses in it. */
export function addressKey(address: Multiaddr): string {
  const parts = address.getComponents()
  const part = (name: string) => parts.find((each) => each.name === name)?.value
  const v4 = part('ip4')
  if (v4 !== undefined) return v4
  const { value } = parseAddress(part('ip6') ?? '') ?? { value: 0n }
  // A socket for both families reports IPv4 addresses in this form.
  return value >> 32n === 0xffffn
    ? toText(4, value & 0xffff_ffffn).text
    : toText(6, (value >> 64n) << 64n).text
}
