/**
 * Detects when a machine outside the cluster uses the same IP address as one of our services, and remembers that
 * machine.
 */

import type { Millis } from '../../../../core/step/rng.ts'
import { isConfirmedOwnerOfLanAddress, type LanAddressOwnership } from '../listing.ts'

export interface NonClusterMachine {
  readonly mac: string
  /**
   * The time from which we assume that the foreign machine no longer uses our IP address. Undefined while the machine
   * still answers ARP or NDP.
   */
  readonly freeAt: Millis | undefined
}

interface ClusterNodesOnLan {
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
const foreignMachineTtlMs = 300_000
/**
 * A machine outside the cluster counts as silent after this long without answering our ARP or NDP probes for the LAN
 * address. This is longer than the interval between probes.
 */
const silenceThresholdMs = 6_000
/**
 * How long to wait before reporting that an unknown machine answers for a service's LAN address. The machine may turn
 * out to be a cluster node whose record has not arrived yet.
 */
const reportDelayMs = 2_000
/** A machine that was seen for less than this time is assumed to have sent only a stray packet. */
const strayPacketWindowMs = 300
/**
 * How long a MAC address still counts as a cluster node's after the node's record is removed. The node may still
 * answer ARP or NDP, and must not be mistaken for a machine outside the cluster.
 */
const formerNodeMacTtlMs = 60_000

export class AddressConflictTracker {
  /** The MAC addresses of cluster nodes, each with the last time that it was known to belong to a node. */
  readonly #nodeMacsSeenAt = new Map<string, Millis>()
  #lastSighting:
    | { readonly mac: string; readonly since: Millis; readonly heardAt: Millis }
    | undefined
  #wasHeld = false

  /**
   * `mac` restores a conflict from before the agent restarted: it identifies the non-cluster machine that was using
   * the address.
   */
  constructor(mac: string | undefined, now: Millis) {
    this.#lastSighting = mac ? { mac, since: now - reportDelayMs, heardAt: now } : undefined
  }

  /**
   * Returns the MAC of a non-cluster machine that answered our ARP or NDP probe, if any. Returns undefined while a
   * cluster node holds the probed address, because an unknown MAC may be another interface of the same node.
   */
  findForeignMac(
    claimingMacs: readonly string[],
    { mac, rivals }: ClusterNodesOnLan,
    now: Millis,
  ): string | undefined {
    const holders = rivals.filter(
      ({ tenure, isAway }) => tenure && isConfirmedOwnerOfLanAddress(tenure) && !isAway,
    )
    const ofOldAgents = holders.some((holder) => holder.mac === '') ? claimingMacs : []
    for (const each of [mac, ...rivals.map((rival) => rival.mac), ...ofOldAgents])
      this.#nodeMacsSeenAt.set(each, now)
    const hasOldHolder = rivals.some((rival) => rival.tenure && rival.mac === '')
    for (const [each, at] of this.#nodeMacsSeenAt)
      if (!hasOldHolder && now > at + formerNodeMacTtlMs) this.#nodeMacsSeenAt.delete(each)
    // A node may still be listed as the address's holder after it has died. Believe the listing only if somebody
    // answers ARP or NDP for the address.
    const hasLivingHolder = holders.length > 0 && claimingMacs.length > 0
    if (hasLivingHolder || this.#nodeMacsSeenAt.has(this.#lastSighting?.mac ?? ''))
      this.#lastSighting = undefined
    const isHeld = this.#wasHeld || holders.length > 0
    this.#wasHeld = holders.length > 0
    return isHeld || claimingMacs.some((each) => this.#nodeMacsSeenAt.has(each))
      ? undefined
      : claimingMacs.toSorted()[0]
  }

  recordSighting(mac: string, now: Millis): void {
    this.#lastSighting = { mac, since: this.#lastSighting?.since ?? now, heardAt: now }
  }

  hasForeignMachine(now: Millis): boolean {
    const { since = 0, heardAt = 0 } = this.#lastSighting ?? {}
    const endAt =
      heardAt < since + strayPacketWindowMs ? since + reportDelayMs : heardAt + foreignMachineTtlMs
    if (now >= endAt) this.#lastSighting = undefined
    return this.#lastSighting !== undefined
  }

  machineToReport(now: Millis): NonClusterMachine | undefined {
    if (
      !this.hasForeignMachine(now) ||
      !this.#lastSighting ||
      now < this.#lastSighting.since + reportDelayMs
    )
      return undefined
    const { mac, heardAt } = this.#lastSighting
    return {
      mac,
      freeAt: now < heardAt + silenceThresholdMs ? undefined : heardAt + foreignMachineTtlMs,
    }
  }
}
