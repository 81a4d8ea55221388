/** Finds the leases whose addresses have stopped answering ARP or NDP probes. */

import type { Address } from '../ip/address.ts'
import type { Millis } from '../step/rng.ts'
import { isPlaceholderLease, type Lease } from './lease.ts'

/**
 * Only one in this many checks for leaked leases sends ARP or NDP probes, because probing costs one packet per lease.
 */
const checksPerProbeRound = 10

export class LeaseLivenessProber {
  readonly #intervalMs: Millis
  #dueAt: Millis
  #probed: readonly Lease[] = []
  #silentLastRound: readonly Lease[] = []

  constructor(pollMs: Millis, now: Millis) {
    this.#intervalMs = checksPerProbeRound * pollMs
    this.#dueAt = now + pollMs
  }

  /**
   * Returns the leases whose addresses should now be probed by ARP or NDP. Empty if the next round of probes is not
   * due yet.
   */
  takeLeasesToProbe(held: readonly Lease[], now: Millis): readonly Lease[] {
    if (now < this.#dueAt) return []
    this.#dueAt = now + this.#intervalMs
    // Probe a Docker lease only if it has a MAC address. A missing MAC address means that the container is not on a
    // starling network, so it could not answer a probe on starling's bridge.
    this.#probed = held.filter(
      (lease) =>
        isPlaceholderLease(lease) || (lease.attachment.door === 'docker' && lease.mac !== ''),
    )
    return this.#probed
  }

  /**
   * Returns the leases whose addresses failed to answer two probes in a row, or undefined if nothing was probed.
   * Requiring two failures gives a restarting container time to come back. A paused container is safe, because it
   * still answers.
   */
  findLeasesSilentTwice(silent: readonly Address[]): readonly Lease[] | undefined {
    if (this.#probed.length === 0) return undefined
    const silentNow = this.#probed.filter(({ address }) =>
      silent.some(({ text }) => text === address.text),
    )
    const gone = silentNow.filter((lease) => this.#silentLastRound.includes(lease))
    this.#silentLastRound = silentNow
    this.#probed = []
    return gone
  }
}
