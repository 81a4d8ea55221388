/**
 * Tracks the connected nodes (peers). For each peer, remembers the latest digest that it sent of the records it holds.
 */

import {
  type Address,
  includesAddress,
  isLinkLocal,
  isUnroutable,
  parseAddress,
} from '../ip/address.ts'
import type { Millis } from '../step/rng.ts'
import { agentPortOf, type NodeId, type NodeRecord } from './record.ts'

/** Up to this many nodes, every node connects to every other. */
export const fullMeshNodeLimit = 32

interface Peer {
  readonly id: NodeId
  readonly address: string
  readonly ip: Address | undefined
  root: string | undefined
  /**
   * True once we have waited one anti-entropy round for this peer to start a sync. The node with the lower id is
   * supposed to go first.
   */
  hasWaitedOneRound: boolean
  /** The peer missed a heartbeat. */
  hasMissedHeartbeat: boolean
  receivedAt: Millis
}

export class ConnectedPeers {
  /** True once this node has got all records of a peer. Without seeds, it is in sync before that. */
  hasCaughtUp = false
  readonly #peers = new Map<NodeId, Peer>()
  /** When the last connection to each member ended, and its remote address. */
  readonly #lastDisconnects = new Map<NodeId, { readonly at: Millis; readonly address: string }>()

  markConnected(id: NodeId, address: string, now: Millis): void {
    this.#lastDisconnects.delete(id)
    const fresh = { root: undefined, hasWaitedOneRound: false, hasMissedHeartbeat: false }
    const ip = ipOfSocketAddress(address)
    this.#peers.set(id, { id, address, ip, ...fresh, receivedAt: now })
  }

  recordMessageFrom(id: NodeId, now: Millis): boolean {
    const peer = this.#peers.get(id)
    if (!peer) return false
    peer.receivedAt = now
    const wasOverdue = peer.hasMissedHeartbeat
    peer.hasMissedHeartbeat = false
    return wasOverdue
  }

  /** When the peer's last message arrived on its present connection. */
  lastMessageAt(id: NodeId): Millis {
    return this.#peers.get(id)?.receivedAt ?? Number.NEGATIVE_INFINITY
  }

  markDisconnected(id: NodeId): void {
    this.#peers.delete(id)
  }

  /**
   * Remembers when the connection to a cluster member ended, and the member's address. Call this before
   * `markDisconnected`, which forgets the address.
   */
  recordLostConnection(id: NodeId, now: Millis): void {
    this.#lastDisconnects.set(id, { at: now, address: this.addressOf(id) })
  }

  /** When the last connection ended. Undefined if the node is connected or never was. */
  disconnectedAt(id: NodeId): Millis | undefined {
    return this.#lastDisconnects.get(id)?.at
  }

  forget(id: NodeId): void {
    this.#lastDisconnects.delete(id)
  }

  markHeartbeatMissed(id: NodeId): void {
    const peer = this.#peers.get(id)
    if (peer) peer.hasMissedHeartbeat = true
  }

  hasMissedHeartbeat(id: NodeId): boolean {
    return this.#peers.get(id)?.hasMissedHeartbeat === true
  }

  isResponsive(id: NodeId): boolean {
    return this.#peers.get(id)?.hasMissedHeartbeat === false
  }

  handleDigest(id: NodeId, root: string): void {
    const peer = this.#peers.get(id)
    if (!peer) return
    peer.root = root
    peer.hasWaitedOneRound = false
  }

  /**
   * Gives the peer one round in which to start a digest comparison before we do. Returns false on the first call after
   * each digest from the peer, and true (our turn) on later calls.
   */
  waitOneRound(id: NodeId): boolean {
    const peer = this.#peers.get(id)
    if (!peer || peer.hasWaitedOneRound) return true
    peer.hasWaitedOneRound = true
    return false
  }

  get(id: NodeId): Peer | undefined {
    return this.#peers.get(id)
  }

  addressOf(id: NodeId): string {
    return this.#peers.get(id)?.address ?? ''
  }

  ipOf(id: NodeId): Address | undefined {
    return this.#peers.get(id)?.ip
  }

  /**
   * True if the node is connected from one of the addresses in its own record, which shows that no NAT rewrites its
   * address.
   */
  isConnectedFromOwnAddress({ origin, nextHops }: NodeRecord): boolean {
    const ip = this.ipOf(origin)
    return ip !== undefined && includesAddress(nextHops, ip)
  }

  /**
   * Returns the address at which we last reached the node, if the node's record does not list it. That can happen when
   * a seed is dialled by its DNS name.
   */
  unlistedDialledAddress(record: NodeRecord): Address | undefined {
    const { address = '' } =
      this.#peers.get(record.origin) ?? this.#lastDisconnects.get(record.origin) ?? {}
    const ip = address.endsWith(`:${agentPortOf(record)}`) ? ipOfSocketAddress(address) : undefined
    const isListed = ip && record.addresses.some((one) => one.includes(`/${ip.text}/`))
    return ip && !isLinkLocal(ip) && !isUnroutable(ip) && !isListed ? ip : undefined
  }

  get size(): number {
    return this.#peers.size
  }

  has(id: NodeId): boolean {
    return this.#peers.has(id)
  }

  /** Returns the peers' ids, sorted so that the result does not depend on connection order. */
  ids(): NodeId[] {
    return [...this.#peers.keys()].sort()
  }

  idsWithDifferentDigest(root: string): NodeId[] {
    return this.ids().filter((id) => this.#peers.get(id)?.root !== root)
  }
}

const ipOfSocketAddress = (socket: string): Address | undefined =>
  parseAddress(socket.replaceAll(/^\[|\]?:\d+$/g, ''))
