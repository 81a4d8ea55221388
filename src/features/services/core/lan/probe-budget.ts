/**
 * Limits the probes and announcements that a host sends for all its LAN addresses of one family. By default, Cisco's
 * ARP inspection shuts a switch port that sends more than 15 ARP packets in a second.
 */

import type { Millis } from '../../../../core/step/rng.ts'

const windowMs = 1_000
const packetsPerWindow = 9
/** More than half a window, or the batches would stay this small: each would leave just enough room for the next. */
const announcementsPerProbeMin = 5

/**
 * The packet limit per window for each purpose, most urgent first. Continuous probing gets low limits, which leaves
 * room for a takeover and for the host's own ARP packets.
 */
const packetsByPurpose = {
  /** Finding out whether an address is free, taking it, and confirming the ownership. */
  takeover: packetsPerWindow,
  /** Checking that a holder still answers. */
  watch: 4,
  /** Defending an address that another machine may have. The answers to that machine's probes count at the switch too. */
  conflict: 4,
  routine: 2,
}

export type ProbePurpose = keyof typeof packetsByPurpose

const purposes = Object.keys(packetsByPurpose) as ProbePurpose[]

export interface ProbeDemand {
  readonly purpose: ProbePurpose
  readonly packets: number
}

export class ProbeBudget {
  /** The packets of the last window, oldest first. Spare packets and answers have no purpose. */
  #sent: { at: Millis; readonly purpose: ProbePurpose | undefined }[] = []
  /** Each sender's demand, in order of arrival. */
  readonly #waiting = new Map<object, ProbeDemand>()
  readonly #reserved = new Map<object, ProbeDemand>()

  /** When the next packet leaves the window, which may make room for a waiting sender. */
  get nextOpeningAt(): Millis {
    return (this.#sent[0]?.at ?? Number.POSITIVE_INFINITY) + windowMs
  }

  /**
   * Returns true if the packets are reserved for `sender`. Otherwise the sender keeps its place in the queue, and must
   * either ask again or cancel.
   */
  reserve(sender: object, demand: ProbeDemand, now: Millis): boolean {
    this.#forgetOldPackets(now)
    const isCovered = demand.packets <= (this.#reserved.get(sender)?.packets ?? 0)
    if (!isCovered) {
      this.#reserved.delete(sender)
      this.#waiting.set(sender, demand)
      if (!this.#hasRoomFor(sender)) return false
      this.#waiting.delete(sender)
    }
    this.#reserved.set(sender, demand)
    return true
  }

  cancel(sender: object): void {
    this.#waiting.delete(sender)
    this.#reserved.delete(sender)
  }

  spendReserved(sender: object, now: Millis): void {
    const { purpose, packets = 0 } = this.#reserved.get(sender) ?? {}
    this.#sent.push({ at: now, purpose })
    if (purpose && packets > 1) this.#reserved.set(sender, { purpose, packets: packets - 1 })
    else this.#reserved.delete(sender)
  }

  /** Spends a packet that nobody waits for, and returns false if there is none. */
  spendSpare(now: Millis): boolean {
    this.#forgetOldPackets(now)
    if (this.#waiting.size > 0 || this.#committed() >= packetsPerWindow) return false
    this.#sent.push({ at: now, purpose: undefined })
    return true
  }

  /** Counts an answer like a packet of this host, to slow down probes that keep another host's port busy. */
  chargeForAnswer(now: Millis): void {
    this.#sent.push({ at: now, purpose: undefined })
  }

  /** Corrects the time of the last packet, which a busy host sends well after it has decided to. */
  recordDeparture(now: Millis): void {
    const last = this.#sent.at(-1)
    if (last) last.at = now
  }

  /** True if there is room for the sender's demand after all demands that come before it. */
  #hasRoomFor(sender: object): boolean {
    let room = packetsPerWindow - this.#committed()
    for (const purpose of purposes) {
      let share = packetsByPurpose[purpose] - this.#committed(purpose)
      for (const [each, demand] of this.#waiting) {
        if (demand.purpose !== purpose) continue
        if (each === sender) return this.#roomNeededFor(demand) <= Math.min(room, share)
        const { packets } = demand
        // A demand that exceeds only its purpose's share holds up no other purpose.
        if (packets <= share || purpose === 'takeover') room -= packets
        share -= packets
      }
    }
    return false
  }

  /**
   * A takeover's probe waits until there is room for several announcements, if as many are waiting. They can then all
   * share a single probe.
   */
  #roomNeededFor({ purpose, packets }: ProbeDemand): number {
    if (purpose !== 'takeover' || packets === 1) return packets
    const waiting = [...this.#waiting.values()].filter((each) => each.purpose === purpose)
    return Math.max(packets, 1 + Math.min(waiting.length, announcementsPerProbeMin))
  }

  /** Counts the packets that are sent or reserved, for one purpose or for all. */
  #committed(only?: ProbePurpose): number {
    const counts = ({ purpose }: { purpose: ProbePurpose | undefined }) => !only || purpose === only
    const reserved = [...this.#reserved.values()].filter(counts)
    return reserved.reduce((sum, { packets }) => sum + packets, this.#sent.filter(counts).length)
  }

  #forgetOldPackets(now: Millis): void {
    this.#sent = this.#sent.filter(({ at }) => now < at + windowMs)
  }
}
