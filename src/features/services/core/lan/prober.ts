/**
 * Decides when the election for a LAN address sends a probe.
 *
 * The addresses of one holder share a *series* of probes, in which they take turns. An answer for any of them shows
 * that the holder is alive, so a standby sends no more for fifty addresses than for one.
 */

import type { Millis } from '../../../../core/step/rng.ts'
import { ProbeBudget, type ProbeDemand, type ProbePurpose } from './probe-budget.ts'

/** State shared by all of a host's elections in one address family. */
export class SharedProbeState {
  readonly budget = new ProbeBudget()
  readonly seriesByKey = new Map<string, ProbeSeries>()
}

interface ProbeSeries {
  probedAt: Millis
  heardAt: Millis
  silentSince: Millis | undefined
  unanswered: number
  /** The first of these sends the next probe. */
  readonly members: Set<Prober>
}

/**
 * Right before announcing the address, this host sends a burst of probes as a last check that no other host has it.
 * Earlier probes may have been lost because our switch port was blocked. If other addresses are waiting, the burst
 * lasts as long but may have fewer probes.
 */
const burst = { probes: 3, pauseMs: 20, validMs: 1_000 }
const never = Number.NEGATIVE_INFINITY

export class Prober {
  /** True if a packet was due in the last step, but the budget had no room for it. */
  isDelayed = false
  readonly #shared: SharedProbeState
  #key: string | undefined
  #series: ProbeSeries = {
    probedAt: never,
    heardAt: never,
    silentSince: undefined,
    unanswered: 0,
    members: new Set([this]),
  }
  /** When this address was first probed since it was last answered. */
  #unansweredSince: Millis | undefined
  #burst = { steps: 0, steppedAt: never, probesOwed: 0 }
  #dueAt: Millis = never
  /** The series' `probedAt` at the end of the last step. */
  #knownProbedAt: Millis = never
  #hasDemand = false
  /** The purpose of the last probe, until somebody answers. */
  #sentFor: ProbePurpose | undefined

  constructor(shared: SharedProbeState) {
    this.#shared = shared
  }

  /** When the next probe is due, or when the budget may have room for it. */
  get dueAt(): Millis {
    const mayShareProbe = this.isDelayed && this.#series.probedAt !== this.#knownProbedAt
    return mayShareProbe ? never : this.#dueAt
  }

  /** Since when the probes of the series have gone unanswered. */
  get silentSince(): Millis | undefined {
    return this.#series.silentSince
  }

  /** True if the holder has answered for another address since it failed to answer for this one. */
  get isSingledOut(): boolean {
    return this.#unansweredSince !== undefined && this.#series.heardAt > this.#unansweredSince
  }

  /**
   * Returns how many probes a burst must have, so that a few lost packets do not make the address seem free. Addresses
   * whose bursts start together share one probe, which nearly halves the packets that a takeover needs.
   */
  probesToProveSilence(now: Millis): number {
    const { probedAt, unanswered } = this.#series
    const isJustProbed = now <= probedAt + 2 * burst.pauseMs
    return Math.max(isJustProbed ? 0 : 1, burst.probes - unanswered)
  }

  /** Runs a step of the election, and gives up its place in the budget's queue if it no longer wants to send. */
  during<T>(step: () => T): T {
    this.#dueAt = Number.POSITIVE_INFINITY
    this.isDelayed = false
    this.#hasDemand = false
    const result = step()
    if (!this.#hasDemand) this.#shared.budget.cancel(this)
    this.#knownProbedAt = this.#series.probedAt
    return result
  }

  /** Joins the series with this key, or starts a series of its own if the key is undefined. */
  joinSeries(key: string | undefined): void {
    if (key === this.#key) return
    const { seriesByKey } = this.#shared
    const before = this.#series
    before.members.delete(this)
    if (this.#key !== undefined && before.members.size === 0) seriesByKey.delete(this.#key)
    const existing = key === undefined ? undefined : seriesByKey.get(key)
    this.#key = key
    this.#series = existing ?? { ...before, members: new Set() }
    this.#series.members.add(this)
    if (key !== undefined) seriesByKey.set(key, this.#series)
  }

  recordAnswer(now: Millis): void {
    // The other purposes have so small a share that their answers fit too.
    if (this.#sentFor === 'takeover') this.#shared.budget.chargeForAnswer(now)
    this.#sentFor = undefined
    this.#series.heardAt = now
    this.restartSilence(undefined)
  }

  /** Forgets the unanswered probes. The silence counts from `since`, or else from the next probe. */
  restartSilence(since: Millis | undefined): void {
    this.#series.silentSince = since
    this.#series.unanswered = 0
    this.#unansweredSince = undefined
    this.restartBurst()
  }

  restartBurst(): void {
    this.#burst.steps = 0
  }

  /** Returns a probe if it is this address's turn, and the series has sent none for `pauseMs`. */
  probeIfDue(pauseMs: Millis, purpose: ProbePurpose, now: Millis): 'probe'[] {
    const { members, probedAt } = this.#series
    this.restartBurst()
    if (members.values().next().value !== this) return []
    if (now < probedAt + pauseMs) {
      this.#dueAt = probedAt + pauseMs
      return []
    }
    if (!this.#reserve({ purpose, packets: 1 }, now)) return []
    this.#shared.budget.spendReserved(this, now)
    members.delete(this)
    members.add(this)
    // The other members must learn of an answer before their next probe is due.
    this.#dueAt = now + (members.size > 1 ? 2 * burst.pauseMs : pauseMs)
    return this.#probe(purpose, now)
  }

  /**
   * Advances a burst with at least `probesMin` probes. Returns `complete` once they have gone unanswered. The caller
   * must then announce the address.
   */
  advanceBurst(probesMin: number, purpose: ProbePurpose, now: Millis): 'probe'[] | 'complete' {
    const { budget } = this.#shared
    if (now > this.#burst.steppedAt + burst.validMs) this.restartBurst()
    const { steps, steppedAt } = this.#burst
    const owed = steps === 0 ? probesMin : this.#burst.probesOwed
    if (!this.#reserve({ purpose, packets: owed + 1 }, now)) {
      this.restartBurst()
      return []
    }
    this.#dueAt = steppedAt + burst.pauseMs
    if (now < this.#dueAt) return []
    this.#dueAt = now + burst.pauseMs
    if (steps === burst.probes) {
      budget.spendReserved(this, now)
      this.restartBurst()
      return 'complete'
    }
    this.#burst = { steps: steps + 1, steppedAt: now, probesOwed: Math.max(0, owed - 1) }
    if (owed > 0) budget.spendReserved(this, now)
    return owed > 0 || (steps > 0 && budget.spendSpare(now)) ? this.#probe(purpose, now) : []
  }

  #reserve(demand: ProbeDemand, now: Millis): boolean {
    const { budget } = this.#shared
    this.#hasDemand = true
    this.isDelayed = !budget.reserve(this, demand, now)
    if (this.isDelayed) this.#dueAt = budget.nextOpeningAt
    return !this.isDelayed
  }

  #probe(purpose: ProbePurpose, now: Millis): 'probe'[] {
    this.#sentFor = purpose
    this.#series.probedAt = now
    this.#series.silentSince ??= now
    this.#series.unanswered += 1
    this.#unansweredSince ??= now
    return ['probe']
  }
}
