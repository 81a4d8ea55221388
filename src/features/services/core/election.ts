/**
 * Decides whether this host holds one LAN address. The LAN itself is the judge: a host takes the address only when nobody
 * answers for it, and gives way only to a holder that answers there. Records just say whose turn it is.
 */

import { type Address, compareAddresses } from '../../../core/ip/address.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { LanTenure } from './listing.ts'

export interface Neighbour {
  readonly address: Address
  readonly ifindex: number
}

/** This host is on the address's LAN, and has a ready container. */
export interface Seat extends Neighbour {
  /** This host's own address there. */
  readonly host: Address
  /** How many other hosts would take the address before this one. */
  readonly rank: number
  /** The other living nodes that say that they hold it. */
  readonly holders: readonly LanTenure[]
  /** Changes when another node that may hold it goes, returns, takes it or gives it up. */
  readonly others: string
  /** The kernel has the rules that keep the host's own ports closed. */
  readonly isGuarded: boolean
  readonly isCutOff: boolean
}

/** To ask for an address that the host has announces it. */
export interface Move extends Neighbour {
  readonly type: 'ask' | 'hold' | 'release'
}

/** The kernel removes the address unless the agent renews it. */
export const lifetimeMs = 20_000
const renewMs = 5_000
/** Repairs the caches of neighbours that have missed an announcement. */
const announceMs = { second: 5_000, later: 30_000 }
const askMs = { answered: 500, silent: 250, vacated: 50 }
/** How long nobody must answer: while a node holds it, after a node has given it up, and otherwise. */
const silenceMs = { held: 1_500, vacated: 120, unheld: 1_000, perRank: 1_000 }
const asksMin = 3
const vacatedMs = 5_000
/** The holder's record may be that much later than its answers. */
const foreignMs = 3_000
/** A former rival's record arrives in this time. */
const rejoinedMs = 10_000

export class Election {
  tenure: LanTenure | undefined
  /** The neighbour whose answer is awaited. */
  asked: Neighbour | undefined
  #place: Neighbour
  #askedAt: Millis = Number.NEGATIVE_INFINITY
  #silence: { readonly since: Millis; asks: number } | undefined
  #foreignSince: Millis | undefined
  #heldByOtherAt: Millis = Number.NEGATIVE_INFINITY
  #cutOffAt: Millis
  #renewedAt: Millis
  #announceAt: Millis = Number.NEGATIVE_INFINITY
  #announcements = 0
  #others = ''

  /** `tenure`: that of an earlier run, whose address the host still has. */
  constructor(place: Neighbour, tenure: LanTenure | undefined, now: Millis) {
    this.#place = place
    this.tenure = tenure
    this.#cutOffAt = now
    this.#renewedAt = now - renewMs
  }

  /** True if a machine outside the cluster answers for the address. */
  isTaken(now: Millis): boolean {
    return now >= (this.#foreignSince ?? Number.POSITIVE_INFINITY) + foreignMs
  }

  step(
    seat: Seat | undefined,
    { isAnswered, wallMs }: { readonly isAnswered: boolean; readonly wallMs: number },
    now: Millis,
  ): Move[] {
    if (isAnswered) this.asked = undefined
    // After a long pause of the agent, another host may have the address.
    const isLost = seat?.ifindex !== this.#place.ifindex || now >= this.#renewedAt + lifetimeMs
    if (this.tenure && isLost) return this.#release()
    if (!seat) return []
    this.#place = { address: seat.address, ifindex: seat.ifindex }
    if (seat.others !== this.#others) {
      this.#announceAt = now
      this.#announcements = 0
      if (!this.#silence) this.#askedAt = Number.NEGATIVE_INFINITY
    }
    this.#others = seat.others
    if (seat.holders.length > 0) this.#heldByOtherAt = now
    if (seat.isCutOff) this.#cutOffAt = now
    if (this.tenure) return this.#hold(seat, { tenure: this.tenure, isAnswered }, now)
    return this.#standBy(seat, { isAnswered, wallMs }, now)
  }

  #standBy(
    seat: Seat,
    { isAnswered, wallMs }: { isAnswered: boolean; wallMs: number },
    now: Millis,
  ): Move[] {
    const isHeld = seat.holders.length > 0
    const state = isHeld ? 'held' : now < this.#heldByOtherAt + vacatedMs ? 'vacated' : 'unheld'
    if (isAnswered) this.#silence = undefined
    if (isAnswered && !isHeld) this.#foreignSince ??= now
    if (isHeld) this.#foreignSince = undefined
    const silence = this.#silence
    // Hosts with a later turn ask less often, to spare the LAN.
    const restMs = askMs.answered * (1 + Math.min(seat.rank, 9))
    const pauseMs = !silence ? restMs : state === 'vacated' ? askMs.vacated : askMs.silent
    if (now < this.#askedAt + pauseMs) return []
    const patienceMs = silenceMs[state] + seat.rank * silenceMs.perRank
    if (silence && silence.asks >= asksMin && now >= silence.since + patienceMs) {
      this.#foreignSince = undefined
      if (seat.isGuarded) return this.#take(seat, wallMs, now)
    }
    this.#silence ??= { since: now, asks: 0 }
    this.#silence.asks += 1
    return this.#ask(this.#place, now)
  }

  #take({ host, holders, isCutOff }: Seat, wallMs: number, now: Millis): Move[] {
    const since = Math.max(Math.floor(wallMs / 1_000), ...holders.map((each) => each.since + 1))
    this.tenure = { since, host, wasCutOff: isCutOff }
    this.asked = this.#silence = undefined
    this.#renewedAt = now
    this.#announcements = 0
    return [this.#move('hold'), this.#announce(now)]
  }

  #hold(
    seat: Seat,
    { tenure: before, isAnswered }: { tenure: LanTenure; isAnswered: boolean },
    now: Millis,
  ): Move[] {
    const wasCutOff = seat.isCutOff || (before.wasCutOff && now < this.#cutOffAt + rejoinedMs)
    const tenure = { ...before, host: seat.host, wasCutOff }
    this.tenure = tenure
    const better = seat.holders.find((each) => compareTenures(each, tenure) < 0)
    if (better && isAnswered) return this.#release()
    const moves: Move[] = []
    if (now >= this.#renewedAt + renewMs) {
      this.#renewedAt = now
      moves.push(this.#move('hold'))
    }
    if (now >= this.#announceAt) moves.push(this.#announce(now))
    // While the LAN is split, each part needs its holder.
    if (!better) this.asked = undefined
    else if (now >= this.#askedAt + askMs.answered)
      moves.push(...this.#ask({ address: better.host, ifindex: seat.ifindex }, now))
    return moves
  }

  #announce(now: Millis): Move {
    this.#announceAt = now + announceMs[this.#announcements === 0 ? 'second' : 'later']
    this.#announcements += 1
    return this.#move('ask')
  }

  #release(): Move[] {
    this.tenure = this.asked = undefined
    return [this.#move('release')]
  }

  #ask(neighbour: Neighbour, now: Millis): Move[] {
    this.asked = neighbour
    this.#askedAt = now
    return [{ type: 'ask', ...neighbour }]
  }

  #move(type: Move['type']): Move {
    return { type, ...this.#place }
  }
}

/** The one that clients most likely use comes first: it was not cut off, or else it has taken over from the other. */
const compareTenures = (a: LanTenure, b: LanTenure): number =>
  Number(a.wasCutOff) - Number(b.wasCutOff) || b.since - a.since || compareAddresses(a.host, b.host)
