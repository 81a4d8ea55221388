/**
 * Finds out whether this host is hidden, and tells peers whether they are. A translated address alone hides nobody: the
 * peer must also fail to dial back.
 */

import type { Context } from '../context.ts'
import { isEqual } from '../equal.ts'
import type { Event } from '../event.ts'
import type { SyncMessage } from '../gossip/message.ts'
import type { Address } from '../ip/address.ts'
import { address, isAmong, isPrivate } from '../ip/address.ts'
import { endpointsOf } from '../paths/candidates.ts'
import type { Millis } from '../rng.ts'
import type { LivenessJudge } from './liveness.ts'
import type { OwnRecord } from './own-record.ts'
import type { Peers } from './peers.ts'
import type { NodeId, NodeRecord } from './record.ts'
import { dialAddresses, recordIn } from './record.ts'
import type { RecordChange, RecordMap } from './record-map.ts'
import { presumedOutside } from './sites.ts'

export interface NatWorld {
  readonly records: RecordMap
  readonly peers: Peers
  readonly own: OwnRecord
  readonly liveness: LivenessJudge
  isOnNetwork(address: Address): boolean
  /** Called when `own.nat` has changed. */
  moved(): void
}

/** After a restart, peers that reach this host may connect before those that do not. */
const openAfterMs = 60_000
/** A verdict must take effect before watchers dial the newcomer, which they do after 5 s. */
const againMs = 1_000
const triesMax = 4
/** Time for a newcomer to hear a verdict, before it presumes anything. */
const verdictMs = 3_000
/** Records come in bursts, and a presumption reads all of them. */
const burstMs = 100

export class NatDetection {
  readonly #context: Context
  readonly #world: NatWorld
  /** How often each peer was dialled back on its present connection. */
  readonly #tries = new Map<NodeId, number>()
  /** Peers whose last dial back did not succeed. */
  readonly #unreached = new Set<NodeId>()
  /** Where each connected peer sees this host. Undefined if it can dial it. */
  readonly #sightings = new Map<NodeId, Address | undefined>()
  #openSince: Millis | undefined
  #presumesAt = Number.POSITIVE_INFINITY

  constructor(context: Context, world: NatWorld) {
    this.#context = context
    this.#world = world
  }

  /** Called when a node connects, and when its record changes. */
  met(peer: NodeId): void {
    const { records, peers, own, liveness } = this.#world
    const [record, from] = [records.record(peer), peers.ipOf(peer)]
    const { now } = this.#context
    if (from) this.#presumesAt = Math.min(this.#presumesAt, now + verdictMs)
    if (!own.nat && liveness.sites.openCount < records.members.length)
      this.#context.dueBy('nat', Math.max(now + burstMs, this.#presumesAt))
    if (!from || !record?.paths || record.paths.publicAddresses.length > 0) return
    if (own.nat && record.nat) this.review()
    if (this.#tries.has(peer)) return
    const isInside = isAmong(endpointsOf(record), from) && !this.#mayCrossFirewall(from)
    if (isInside && (!record.nat || own.nat)) return
    this.#dialBack(record)
  }

  /** Repeats the dials that have not led to a record with NAT. */
  dialAgain(): void {
    for (const peer of this.#unreached) {
      const record = this.#world.records.record(peer)
      if (record && !record.nat && (this.#tries.get(peer) ?? triesMax) < triesMax)
        this.#dialBack(record)
    }
    this.#unreached.clear()
  }

  /** A verdict on an earlier record does not count. A node also raises its incarnation if others cannot dial it. */
  changed({ node, before, after }: RecordChange): void {
    const [was, is] = [before, after]
      .map(recordIn)
      .map((one) => `${one?.version.incarnation} ${one?.addresses}`)
    if (was !== is) this.#tries.delete(node)
    this.met(node)
  }

  dialledBack({ peer, addresses, answer }: Extract<Event, { type: 'dialled-back' }>): void {
    const from = this.#world.peers.ipOf(peer)
    if (answer.type !== 'connected') {
      this.#unreached.add(peer)
      this.#context.dueIn('dial-back', againMs)
    }
    if (!from || answer.type === 'unknown' || answer.type === 'hung') return
    const outside = answer.type === 'connected' ? undefined : outsideOf(from)
    this.#context.send(peer, { type: 'nat', dialled: addresses[0] ?? '', outside })
  }

  heard(peer: NodeId, { dialled, outside }: Extract<SyncMessage, { type: 'nat' }>): void {
    const { peers, own, isOnNetwork } = this.#world
    const at = peers.ipOf(peer)
    // The peer had an outdated record, or is a neighbour, which no NAT can separate from this host.
    if (!at || dialled !== own.addresses[0] || (outside && isOnNetwork(at))) return
    if (outside && isAmong(endpointsOf(own.underlay), outside)) return
    this.#sightings.set(peer, outside)
    this.review()
  }

  disconnected(peer: NodeId): void {
    this.#tries.delete(peer)
    if (this.#sightings.delete(peer)) this.review()
  }

  review(): void {
    const { own, moved } = this.#world
    const before = own.nat
    const outside = this.#takeOutside()
    const isMoved = outside?.text !== before?.outside.text
    const nat = outside && { outside, site: this.#siteOf(isMoved ? undefined : before?.site) }
    if (isEqual(nat, before)) return
    own.nat = nat
    if (isMoved) this.#context.note({ code: 'nat-changed', outside: outside?.text ?? '' })
    moved()
  }

  #dialBack(record: NodeRecord): void {
    const peer = record.origin
    this.#tries.set(peer, 1 + (this.#tries.get(peer) ?? 0))
    this.#context.emit({ type: 'dial-back', peer, addresses: dialAddresses(record) })
  }

  #takeOutside(): Address | undefined {
    const { now, config } = this.#context
    if (config.publicAddresses?.length) return undefined
    const { own, liveness } = this.#world
    const isOpen = (node: NodeId) => !liveness.sites.isHidden(node)
    const before = own.nat?.outside
    const seen = [...this.#sightings.values()].filter((one) => one !== undefined)
    if (!before || seen.length > 0 || ![...this.#sightings.keys()].some(isOpen)) {
      this.#openSince = undefined
      return before && isAmong(seen, before) ? before : (seen[0] ?? before ?? this.#presumed())
    }
    // A missing node may be the one that cannot dial this host.
    if (this.#openSince === undefined || [...liveness.missed.keys()].some(isOpen))
      this.#openSince = now
    if (now >= this.#openSince + openAfterMs) return this.#presumed()
    this.#context.dueAt('nat', this.#openSince + openAfterMs)
    return before
  }

  #presumed(): Address | undefined {
    const { own, records } = this.#world
    const others = records.records().filter(({ origin }) => origin !== this.#context.config.self)
    return this.#context.now < this.#presumesAt ? undefined : presumedOutside(own.underlay, others)
  }

  /** Hidden hosts that are connected without NAT between them take the lowest of their numbers. */
  #siteOf(own: number | undefined): number {
    const { peers, records } = this.#world
    const sites = peers.ids().flatMap((peer) => {
      const record = records.record(peer)
      return record?.nat && peers.isAtNextHop(record) && !this.#sightings.get(peer)
        ? record.nat.site
        : []
    })
    if (own !== undefined) sites.push(own)
    return sites.length > 0 ? Math.min(...sites) : Math.floor(this.#context.rng() * 2 ** 32)
  }

  /** A home router translates no IPv6 address, but lets no connection in either. */
  #mayCrossFirewall(from: Address): boolean {
    return from.family === 6 && !isPrivate(from) && !this.#world.isOnNetwork(from)
  }
}

const outsideOf = (from: Address): Address =>
  from.family === 4 ? from : address(6, (from.value >> 64n) << 64n)
