/** Chooses the nodes to stay connected to. Depends only on the list of members. */

import type { WantedPeer } from '../effect.ts'
import type { LivenessJudge } from '../liveness/liveness.ts'
import { isDown } from '../liveness/observations.ts'
import { fullMeshMax, type Peers } from '../records/peers.ts'
import { type Entry, type NodeId, recordIn } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import { spanOf } from '../records/ring.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { mixedHash } from '../text/fnv1a.ts'
import type { Joining } from './joining.ts'

/** Expected number of additional random neighbours. They keep the network's diameter small. */
const chords = 6
/** Above the full mesh, members change in bursts. The overlay is computed once per burst. */
const burstMs = 100

/**
 * Returns the neighbours of `self` in ascending order. The relation is symmetric. Random neighbours are chosen by
 * comparing a hash of the pair with a bound that changes only when the cluster doubles or halves, so a node that joins
 * or leaves affects few connections.
 */
export function neighbours(
  self: NodeId,
  members: Iterable<NodeId>,
  { meshMax = fullMeshMax, hashOf = (other: NodeId) => pairHash(self, other) } = {},
): NodeId[] {
  const ring = [...new Set([...members, self])].sort()
  const nearest = spanOf(self, ring, () => true)
  const bound = (2 ** 32 * chords) / 2 ** Math.ceil(Math.log2(ring.length))
  const isWanted = (other: NodeId): boolean =>
    ring.length <= meshMax || nearest.has(other) || hashOf(other) < bound
  return ring.filter((other) => other !== self && isWanted(other))
}

const pairHash = (a: NodeId, b: NodeId): number => (a < b ? mixedHash(a + b) : mixedHash(b + a))

/** A newcomer needs its seed until it has neighbours. The delay also avoids reconnecting when nodes come and go. */
const releaseMs = 20_000
/**
 * Handshakes cost more than anything else that a newcomer causes. So new neighbours are dialled once its sponsor has been
 * quiet for `calmMs`, but before their watchers look for them. Up to `promptMax` neighbours are not worth the wait.
 */
const leisure = { calmMs: 1_000, waitMsMax: 3_000, promptMax: 4 }
/** A cluster that is still growing may outgrow the full mesh. Until `calmMs` after a join, only a smaller one is full. */
const growing = { meshMax: 16, calmMs: 30_000 }

export interface OverlayWorld {
  readonly records: RecordMap
  readonly peers: Peers
  readonly liveness: LivenessJudge
  readonly joining: Pick<Joining, 'membersChanged'>
}

/** Keeps this node connected to its neighbours among the living nodes, and closes connections that it does not need. */
export class Overlay {
  readonly #context: Context
  readonly #world: OverlayWorld
  readonly #timer: Timer
  /** Connected nodes that are not neighbours, and since when. */
  readonly #unneededSince = new Map<NodeId, Millis>()
  /** Cached, because hashing thousands of ids would stall each draw. */
  readonly #hashes = new Map<NodeId, number>()
  /** The neighbours that the transport has been given. */
  #drawn: ReadonlySet<NodeId> = new Set()
  /** The peer that last spoke as a sponsor, while it is connected. */
  #sponsor: { readonly peer: NodeId; readonly at: Millis } | undefined
  /** Since when new neighbours have been waiting to be dialled. */
  #waitingSince: Millis | undefined

  constructor(context: Context, world: OverlayWorld) {
    this.#context = context
    this.#world = world
    this.#timer = context.timer('overlay', () => {
      world.joining.membersChanged()
      this.#draw()
    })
  }

  drawIn(delayMs: Millis): void {
    this.#timer.dueIn(delayMs)
  }

  changed({ node, before, after }: RecordChange): void {
    if (!recordIn(after)) this.#hashes.delete(node)
    if (dialledAt(before) !== dialledAt(after))
      this.drawIn(this.#world.records.size <= fullMeshMax ? 0 : burstMs)
  }

  /** Above the full mesh, a new connection may be superfluous. */
  connected(): void {
    if (this.#world.records.size > fullMeshMax) this.#timer.dueIn(releaseMs)
  }

  disconnected(peer: NodeId): void {
    const isSponsor = this.#sponsor?.peer === peer
    if (isSponsor) this.#sponsor = undefined
    if (isSponsor || this.#waitingSince !== undefined) this.#timer.dueIn(0)
  }

  /** Called for each message that a peer sends as a sponsor. */
  sponsored(peer: NodeId): void {
    this.#sponsor = { peer, at: this.#context.now }
  }

  readonly #hashOf = (node: NodeId): number => {
    const hash = this.#hashes.get(node) ?? pairHash(this.#context.config.self, node)
    this.#hashes.set(node, hash)
    return hash
  }

  get #sponsoredAt(): Millis {
    return this.#sponsor?.at ?? Number.NEGATIVE_INFINITY
  }

  #draw(): void {
    const liveness = this.#world.liveness
    const living = this.#world.records.members.filter((node) => !isDown(liveness.of(node)))
    const { sites } = liveness
    const wanted = this.#wanted(living)
    const mayBeHidden = this.#mayBeHidden
    this.#drawn = new Set(this.#withoutWaiting(wanted))
    const peers = [...this.#drawn].map(
      (id): WantedPeer => ({
        id,
        watched: liveness.isAsked(id),
        addresses: sites.dialable(id, this.#world.records.record(id)?.addresses ?? []),
        ...(mayBeHidden && !sites.isHidden(id) && { mustDial: true }),
      }),
    )
    this.#context.emit({ type: 'connect', peers })
    this.#release(new Set(wanted), living.length)
  }

  /** While a peer is still sending the records, it is too early to know who the neighbours are. */
  #withoutWaiting(wanted: readonly NodeId[]): readonly NodeId[] {
    const { now, isInSync } = this.#context
    const old = wanted.filter((id) => this.#drawn.has(id) || this.#world.peers.has(id))
    const since = this.#waitingSince ?? now
    const calmAt = (isInSync ? this.#sponsoredAt : now) + leisure.calmMs
    const until = Math.min(calmAt, since + leisure.waitMsMax)
    const waits =
      wanted.length > Math.max(old.length, leisure.promptMax) &&
      this.#world.peers.size > 0 &&
      now < until
    this.#waitingSince = waits ? since : undefined
    if (waits) this.#timer.dueBy(until)
    return waits ? old : wanted
  }

  /** The open nodes form one overlay, and each site another. Watchers join them. */
  #wanted(living: readonly NodeId[]): NodeId[] {
    const { self } = this.#context.config
    const { sites, watched } = this.#world.liveness
    const possible = living.filter((node) => sites.mayConnect(node))
    if (living.length <= fullMeshMax) {
      const grownAt = this.#sponsoredAt + growing.calmMs
      if (living.length <= growing.meshMax || grownAt <= this.#context.now)
        return neighbours(self, possible)
      this.#timer.dueBy(grownAt)
      const sparse = new Set(neighbours(self, possible, growing))
      const isWanted = (node: NodeId) =>
        sparse.has(node) || watched.has(node) || this.#world.peers.has(node)
      return possible.filter(isWanted)
    }
    const { alike = [], others = [] } = Object.groupBy(possible, (node) =>
      sites.isHidden(node) === sites.isHidden(self) ? 'alike' : 'others',
    )
    // Two networks behind one outside address need a common relay to test their paths together.
    const isSplit = alike.some((node) => sites.isHidden(node) && !sites.canConnect(node))
    const relays = (isSplit && this.#world.records.record(self)?.wireguard?.relays) || []
    const isWanted = (node: NodeId) => watched.has(node) || relays.includes(node)
    return [...neighbours(self, alike, { hashOf: this.#hashOf }), ...others.filter(isWanted)]
  }

  /** A node that joined through a hidden neighbour learns about itself only by dialling out. */
  get #mayBeHidden(): boolean {
    const { self, publicAddresses = [] } = this.#context.config
    const isHiddenNeighbour = (peer: NodeId) => {
      const record = this.#world.records.record(peer)
      return record?.nat && this.#world.peers.isAtNextHop(record)
    }
    return (
      this.#world.liveness.sites.isHidden(self) ||
      (publicAddresses.length === 0 && this.#world.peers.ids().some(isHiddenNeighbour))
    )
  }

  /** Closes connections to members that are not neighbours, once most neighbours are connected. */
  #release(wanted: ReadonlySet<NodeId>, living: number): void {
    const { now } = this.#context
    const unneeded = this.#world.peers.ids().filter((id) => !wanted.has(id) && this.#isUnneeded(id))
    for (const id of this.#unneededSince.keys()) {
      if (!unneeded.includes(id)) this.#unneededSince.delete(id)
    }
    if (living <= fullMeshMax || unneeded.length === 0) return
    const connected = [...wanted].filter((id) => this.#world.peers.has(id)).length
    let nextMs = releaseMs
    for (const id of unneeded) {
      const since = this.#unneededSince.get(id) ?? now
      this.#unneededSince.set(id, since)
      const waitMs = since + releaseMs - now
      if (waitMs > 0) nextMs = Math.min(nextMs, waitMs)
      else if (connected * 2 > wanted.size) this.#context.emit({ type: 'disconnect', peer: id })
    }
    this.#timer.dueIn(nextMs)
  }

  /**
   * True for a member that neither watches this node nor is watched by it. If a node is missed, this connection may be
   * the only way for it to find out.
   */
  #isUnneeded(node: NodeId): boolean {
    const record = this.#world.records.record(node)
    const { watched, sites } = this.#world.liveness
    // The side that can dial knows whether it needs the connection.
    if (!sites.canDial(node)) return false
    if (!record || watched.has(node) || this.#world.liveness.of(node) !== 'alive') return false
    // A node watches the next one in the ring after those that it misses, which may be this node.
    const misses = new Set(record.observed.map((each) => each.node))
    if (misses.size === 0) return true
    const span = spanOf(node, this.#world.records.members, (each) => !misses.has(each))
    return !span.has(this.#context.config.self)
  }
}

/** Undefined for a node that has ended. */
const dialledAt = (entry: Entry | undefined): string | undefined =>
  recordIn(entry)?.addresses.join()
