/** Detects and remembers a machine outside the cluster that answers for a LAN address. */

import type { Millis } from '../../../../core/step/rng.ts'
import { isConfirmedOwnerOfLanAddress, type LanAddressOwnership } from '../listing.ts'

export interface ForeignMachine {
  readonly mac: string
  /**
   * When the cluster may consider the service's LAN address free again. Undefined while the machine outside the
   * cluster still answers for the address.
   */
  readonly freeAt: Millis | undefined
}

interface Nodes {
  readonly mac: string
  readonly rivals: readonly {
    mac: string
    tenure: LanAddressOwnership | undefined
    isAway: boolean
  }[]
}

/**
 * How long a LAN address counts as taken after a machine outside the cluster last answered for it. Long enough for a
 * NAS or a router to reboot.
 */
const rememberedMs = 300_000
/**
 * A machine outside the cluster counts as silent after this long without answering our ARP or NDP probes for the LAN
 * address. This is longer than the interval between probes.
 */
const silentMs = 6_000
/**
 * How long to wait before reporting that an unknown machine answers for a service's LAN address. The machine may turn
 * out to be a cluster node whose record has not arrived yet.
 */
const unreportedMs = 2_000
/** A machine that was seen for less than this time is assumed to have sent only a stray packet. */
const strayMs = 300
/**
 * How long a MAC address still counts as a cluster node's after the node's record is removed. The node may still
 * answer ARP or NDP, and must not be mistaken for a machine outside the cluster.
 */
const formerNodeMs = 60_000

export class ForeignMachineTracker {
  /** The MAC addresses of cluster nodes, each with the last time that it was known to belong to a node. */
  readonly #nodes = new Map<string, Millis>()
  #last: { readonly mac: string; readonly since: Millis; readonly heardAt: Millis } | undefined
  #wasHeld = false

  /**
   * `mac` identifies the machine outside the cluster that was using the service's LAN address before the agent
   * restarted. It is undefined if there was none.
   */
  constructor(mac: string | undefined, now: Millis) {
    this.#last = mac ? { mac, since: now - unreportedMs, heardAt: now } : undefined
  }

  /**
   * Returns the MAC address of a machine outside the cluster that uses the LAN address, if there is one. `claims`
   * lists the MACs that answered for the address. While another node holds the address, unknown MACs are assumed to be
   * that node's, since it may have several interfaces.
   */
  among(claims: readonly string[], { mac, rivals }: Nodes, now: Millis): string | undefined {
    const holders = rivals.filter(
      ({ tenure, isAway }) => tenure && isConfirmedOwnerOfLanAddress(tenure) && !isAway,
    )
    const ofOldAgents = holders.some((holder) => holder.mac === '') ? claims : []
    for (const each of [mac, ...rivals.map((rival) => rival.mac), ...ofOldAgents])
      this.#nodes.set(each, now)
    const hasOldHolder = rivals.some((rival) => rival.tenure && rival.mac === '')
    for (const [each, at] of this.#nodes)
      if (!hasOldHolder && now > at + formerNodeMs) this.#nodes.delete(each)
    // `holders` are the nodes whose records say that they hold the LAN address. Those records may be stale, so trust
    // them only if some machine actually answers ARP or NDP for the address (`claims`).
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

  reported(now: Millis): ForeignMachine | undefined {
    if (!this.hasOne(now) || !this.#last || now < this.#last.since + unreportedMs) return undefined
    const { mac, heardAt } = this.#last
    return { mac, freeAt: now < heardAt + silentMs ? undefined : heardAt + rememberedMs }
  }
}
