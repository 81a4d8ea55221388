/** Dials peers back, and tells them whether that succeeds. A translated address alone hides nobody. */

import type { Backoff } from '../backoff.ts'
import { backoffMs } from '../backoff.ts'
import type { Context } from '../context.ts'
import type { Event } from '../event.ts'
import type { Address } from '../ip/address.ts'
import { address, isAmong, isPrivate } from '../ip/address.ts'
import { endpointsOf } from '../paths/candidates.ts'
import type { Millis } from '../rng.ts'
import type { OwnRecord } from './own-record.ts'
import type { Peers } from './peers.ts'
import type { NodeId, NodeRecord } from './record.ts'
import { dialAddresses } from './record.ts'
import type { RecordMap } from './record-map.ts'

export interface DialBackWorld {
  readonly records: RecordMap
  readonly peers: Peers
  readonly own: OwnRecord
  isOnNetwork(address: Address): boolean
}

/** A verdict must take effect before watchers dial the newcomer, which they do after 5 s. */
const againMs = 1_000
const hastyMax = 4
/** A verdict holds until the next dial. One that succeeds costs a handshake, and is seldom wrong. */
const failedBackoff: Backoff = { minMs: 15_000, maxMs: 300_000 }
const passedMs = 1_800_000
/** Keeps the cost of those dials the same for any number of peers. */
const spacingMs = 2_000

/** The dials on a peer's present connection. */
interface Dials {
  /** Infinite while one is under way. */
  dueAt: Millis
  /** How many in a row have not succeeded. */
  misses: number
  hasPassed: boolean
  /** The next one must not wait for its turn. */
  isHasty: boolean
}

export class DialBacks {
  readonly #context: Context
  readonly #world: DialBackWorld
  readonly #dials = new Map<NodeId, Dials>()
  #mayRepeatAt: Millis = 0

  constructor(context: Context, world: DialBackWorld) {
    this.#context = context
    this.#world = world
  }

  /** Called when a node connects, and when its record changes. */
  met(peer: NodeId): void {
    const record = this.#world.records.record(peer)
    if (!record || this.#dials.has(peer) || !this.#isInDoubt(record)) return
    const dials = { dueAt: 0, misses: 0, hasPassed: false, isHasty: false }
    this.#dials.set(peer, dials)
    this.#dial(record, dials)
  }

  forget(peer: NodeId): void {
    this.#dials.delete(peer)
  }

  answered({ peer, addresses, answer }: Extract<Event, { type: 'dialled-back' }>): void {
    const { peers, records } = this.#world
    const [dials, from] = [this.#dials.get(peer), peers.ipOf(peer)]
    if (!dials || !from) return
    const isReached = answer.type === 'connected'
    dials.misses = isReached ? 0 : dials.misses + 1
    dials.hasPassed ||= isReached
    dials.isHasty = !isReached && dials.misses < hastyMax
    const slowMs = isReached
      ? passedMs
      : backoffMs(failedBackoff, Math.max(1, dials.misses - hastyMax + 1))
    // A peer that says it is hidden has heard the verdict.
    if (records.record(peer)?.nat) dials.isHasty = false
    dials.dueAt = this.#context.now + (dials.isHasty ? againMs : slowMs)
    this.#context.dueBy('dial-back', dials.dueAt)
    if (answer.type === 'unknown' || answer.type === 'hung') return
    // One lost dial must not hide a peer that was reached before.
    if (dials.hasPassed && dials.misses === 1) return
    const outside = isReached ? undefined : outsideOf(from)
    this.#context.send(peer, { type: 'nat', dialled: addresses[0] ?? '', outside })
  }

  /** Repeats the dials that are due, the longest waiting first. */
  repeat(): void {
    const { now } = this.#context
    for (const [peer, dials] of [...this.#dials].sort(([, a], [, b]) =>
      compare(a.dueAt, b.dueAt),
    )) {
      const record = this.#world.records.record(peer)
      if (record?.nat && dials.isHasty) {
        dials.isHasty = false
        dials.dueAt += failedBackoff.minMs
      }
      const at = dials.isHasty ? dials.dueAt : Math.max(dials.dueAt, this.#mayRepeatAt)
      if (at > now) this.#context.dueBy('dial-back', at)
      else if (!record || (dials.misses === 0 && !this.#isInDoubt(record))) this.#dials.delete(peer)
      else {
        if (!dials.isHasty) this.#mayRepeatAt = now + spacingMs
        this.#dial(record, dials)
      }
    }
  }

  #dial(record: NodeRecord, dials: Dials): void {
    dials.dueAt = Number.POSITIVE_INFINITY
    this.#context.emit({ type: 'dial-back', peer: record.origin, addresses: dialAddresses(record) })
  }

  #isInDoubt(record: NodeRecord): boolean {
    const { peers, own, isOnNetwork } = this.#world
    const from = peers.ipOf(record.origin)
    if (!from || !record.paths || record.paths.publicAddresses.length > 0) return false
    // A home router translates no IPv6 address, but lets no connection in either.
    const mayCrossFirewall = from.family === 6 && !isPrivate(from) && !isOnNetwork(from)
    return mayCrossFirewall || !isAmong(endpointsOf(record), from) || (!!record.nat && !own.nat)
  }
}

const compare = (a: Millis, b: Millis): number => Number(a > b) - Number(a < b)

const outsideOf = (from: Address): Address =>
  from.family === 4 ? from : address(6, (from.value >> 64n) << 64n)
