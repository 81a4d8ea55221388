/** Recognises and remembers a stranger: a machine outside the cluster that answers for a LAN address. */

import type { Millis } from '../../../../core/step/rng.ts'
import { isConfirmed, type LanTenure } from '../listing.ts'

export interface Stranger {
  readonly mac: string
  /** When its address counts as free. Undefined while it answers. */
  readonly freeAt: Millis | undefined
}

interface Nodes {
  readonly mac: string
  readonly rivals: readonly { mac: string; tenure: LanTenure | undefined; isAway: boolean }[]
}

/** Long enough for a reboot of a NAS or a router. */
const rememberedMs = 300_000
/** Longer than the pause between two probes. */
const silentMs = 6_000
/** The record that shows it to be a node may be that much later than its answers. */
const unreportedMs = 2_000
/** A machine that is heard for less than this has sent a stray packet, and answers no probes. */
const strayMs = 300
/** A node may answer for a while after its record has ended. */
const formerNodeMs = 60_000

export class Strangers {
  /** When each MAC address was last known as a node's. */
  readonly #nodes = new Map<string, Millis>()
  #last: { readonly mac: string; readonly since: Millis; readonly heardAt: Millis } | undefined
  #wasHeld = false

  /** `mac`: the stranger that the last run knew. */
  constructor(mac: string | undefined, now: Millis) {
    this.#last = mac ? { mac, since: now - unreportedMs, heardAt: now } : undefined
  }

  /**
   * Returns a stranger's MAC address among the claims. While another node holds the address, only that node can tell,
   * because it may answer through several interfaces.
   */
  among(claims: readonly string[], { mac, rivals }: Nodes, now: Millis): string | undefined {
    const holders = rivals.filter(({ tenure, isAway }) => tenure && isConfirmed(tenure) && !isAway)
    const ofOldAgents = holders.some((holder) => holder.mac === '') ? claims : []
    for (const each of [mac, ...rivals.map((rival) => rival.mac), ...ofOldAgents])
      this.#nodes.set(each, now)
    const hasOldHolder = rivals.some((rival) => rival.tenure && rival.mac === '')
    for (const [each, at] of this.#nodes)
      if (!hasOldHolder && now > at + formerNodeMs) this.#nodes.delete(each)
    // A stored record may show a holder that has given way since.
    const hasLivingHolder = holders.length > 0 && claims.length > 0
    if (hasLivingHolder || this.#nodes.has(this.#last?.mac ?? '')) this.#last = undefined
    const isHeld = this.#wasHeld || holders.length > 0
    this.#wasHeld = holders.length > 0
    return isHeld || claims.some((each) => this.#nodes.has(each)) ? undefined : claims.toSorted()[0]
  }

  heard(mac: string, now: Millis): void {
    this.#last = { mac, since: this.#last?.since ?? now, heardAt: now }
  }

  hasOne(now: Millis): boolean {
    const { since = 0, heardAt = 0 } = this.#last ?? {}
    const endAt = heardAt < since + strayMs ? since + unreportedMs : heardAt + rememberedMs
    if (now >= endAt) this.#last = undefined
    return this.#last !== undefined
  }

  reported(now: Millis): Stranger | undefined {
    if (!this.hasOne(now) || !this.#last || now < this.#last.since + unreportedMs) return undefined
    const { mac, heardAt } = this.#last
    return { mac, freeAt: now < heardAt + silentMs ? undefined : heardAt + rememberedMs }
  }
}
