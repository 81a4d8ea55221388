/**
 * Elects the host that holds a floating IP address, using ARP or NDP probes on the LAN itself.
 *
 * Each standby host keeps probing the address. If nobody answers for a while, it sends a final burst of probes, and
 * then takes the address. The hosts are ranked, and each waits longer than the one before, so that they do not all act
 * at once.
 *
 * The holder keeps probing too, and checks for conflicts before each announcement. It gives the address up in three
 * cases:
 * - Another holder with higher priority answers.
 * - A machine outside the cluster answers.
 * - Another node runs a higher-priority service that uses the address.
 *
 * All elections of a host share a budget of packets, so with many addresses each step may have to wait its turn.
 *
 * A host never takes an address that it sees in use. If the LAN splits, each part can have its own holder. If the
 * agent stops, the kernel removes the address after `lanAddressLifetimeMs`.
 */

import { type Address, compareAddresses } from '../../../../core/ip/address.ts'
import type { Millis } from '../../../../core/step/rng.ts'
import { isConfirmedOwnerOfLanAddress, type LanAddressOwnership } from '../listing.ts'
import { AddressConflictTracker, type NonClusterMachine } from './address-conflict-tracker.ts'
import type { ProbePurpose } from './probe-budget.ts'
import { Prober, type SharedProbeState } from './prober.ts'

/**
 * Describes this host as a candidate to hold a service's LAN address. A host is a candidate if it is attached to the
 * address's network, and runs a ready container of the service.
 */
export interface CandidateForLanAddress {
  readonly ifindex: number
  /**
   * This host's own IP address on the LAN that the service's address belongs to. `mac` is this host's MAC address on
   * the same LAN.
   */
  readonly host: Address
  readonly mac: string
  /** This host's place in the queue of hosts that could take over the service's LAN address. 0 is first. */
  readonly rank: number
  readonly rivals: readonly RivalForLanAddress[]
  /**
   * True if this host should hand the address over, because another host runs a service whose claim to the address
   * outranks our services.
   */
  readonly hasSuccessor: boolean
  /**
   * True if this host may take the address: the firewall rules for the address are installed, and no machine outside
   * the cluster is known to use it.
   */
  readonly mayTake: boolean
  readonly isCutOff: boolean
  /** For how many addresses of this family this host is a candidate. */
  readonly addressCount: number
}

/** Another node that wants to hold the LAN address, according to the last record that it published. */
export interface RivalForLanAddress {
  /** The node's MAC address on the LAN. */
  readonly mac: string
  readonly tenure: LanAddressOwnership | undefined
  readonly takenAt: number
  /** The services for which the rival node has a ready container. */
  readonly served: readonly string[]
  /**
   * True if the node can no longer be holding the floating IP address. Either its host is down, or its agent is down
   * and the address has expired.
   */
  readonly isAway: boolean
}

/** What this host has seen on the LAN since the election's last step. */
export interface ObservedUseOfLanAddress {
  /** The MAC addresses of the machines that claim the LAN address, by ARP or NDP replies or announcements. */
  readonly claimingMacs: readonly string[]
  /**
   * True if a client on the LAN has used the service's LAN address. This host stops watching for clients after the
   * first one.
   */
  readonly isUsedByClient: boolean
}

export interface LanAddressElectionOutcome {
  readonly tenure: LanAddressOwnership | undefined
  /** When this host last took the service's LAN address, in seconds since 1970, or 0 if it never has. */
  readonly takenAt: number
  readonly stranger: NonClusterMachine | undefined
}

export type ActionOnLanAddress = 'probe' | 'announce' | 'hold' | 'release'

/**
 * The lifetime with which a service's LAN address is added to the interface. The kernel removes the address unless the
 * agent renews it in time.
 */
export const lanAddressLifetimeMs = 20_000

const renewIntervalMs = 5_000
const observeIntervalMs = 250
/**
 * Delays between the ARP or NDP announcements that this host holds the LAN address. Announcements are repeated so that
 * a neighbour that missed one still updates its cache.
 */
const announceDelayMs = { afterClaim: 1_000, second: 5_000, later: 30_000 }
const probeIntervalMs = { holding: 2_000, answered: 500, silent: 250, vacated: 40 }
/**
 * How long probes must go unanswered before this host takes the address. The time depends on the address's state:
 * - `held`: another node holds it.
 * - `vacated`: it has just been released.
 * - `unheld`: it was released some time ago.
 * - `new`: no node has ever held it.
 *
 * `perRank` is added for each host that is ahead of this host in line.
 */
const takeoverSilenceMs = { held: 1_400, vacated: 40, unheld: 600, new: 4_000, perRank: 1_000 }
/**
 * How long a host's budget of packets needs to take one more address and confirm it. The hosts behind it in line wait
 * that much longer, so that they do not compete for the addresses that it has not reached yet.
 */
const backlogMsPerAddress = 450
const recentlyVacatedMs = 5_000
/**
 * If a machine outside the cluster uses the same address for this long, the node that holds the address gives it up.
 * The delay keeps a single packet from having that effect.
 */
const conflictGraceMs = 2_000
/**
 * After reconnecting to the cluster, a host still counts as cut off for this long. That gives it time to learn whether
 * another node has taken over its floating IP address.
 */
const rejoinGraceMs = 10_000
/**
 * The initial delay between attempts to hand the address over to another node. A failed attempt interrupts clients for
 * a second, so the delay quadruples each time.
 */
const initialHandoverDelayMs = 15_000
const never = Number.NEGATIVE_INFINITY

export class LanAddressElection {
  /** The interface on which this host has the service's LAN address, or last had it. */
  ifindex: number
  readonly #foreignMachines: AddressConflictTracker
  readonly #prober: Prober
  readonly #wallOffsetMs: number
  #ownership: LanAddressOwnership | undefined
  #takenAt: number
  #nextStepAt: Millis = never
  /** True if the holder answers for its other addresses, but has not answered for this one. */
  #isSingledOut = false
  /** The present, except while a probe waits for the budget. A machine that nobody has asked does not count as silent. */
  #probedUntil: Millis
  #conflictSince: Millis | undefined
  #isUsedByClient = false
  /** The last time at which any host was known to hold the LAN address. */
  #lastHeldAt: Millis = never
  #cutOffAt: Millis
  #renewedAt: Millis
  #announceAt: Millis = never
  #announcements = 0
  #rivalsFingerprint = ''
  #handovers = { count: 0, retryAt: never }

  /**
   * Resumes the election from its outcome before the agent restarted. Set `previousOutcome.tenure` only if the
   * address is still assigned to this host's interface.
   */
  constructor(
    previousOutcome: LanAddressElectionOutcome & Record<'ifindex' | 'wallMs', number>,
    shared: SharedProbeState,
    now: Millis,
  ) {
    this.ifindex = previousOutcome.ifindex
    this.#ownership = previousOutcome.tenure
    this.#takenAt = previousOutcome.takenAt
    this.#wallOffsetMs = previousOutcome.wallMs - now
    this.#foreignMachines = new AddressConflictTracker(previousOutcome.stranger?.mac, now)
    this.#prober = new Prober(shared)
    this.#probedUntil = now
    this.#cutOffAt = now
    this.#renewedAt = now - renewIntervalMs
  }

  /** When to call `step` next. The caller must also call `step` whenever its `candidacy` argument would change. */
  get nextStepAt(): Millis {
    return Math.min(this.#nextStepAt, this.#prober.dueAt)
  }

  get outcome(): LanAddressElectionOutcome {
    return {
      tenure: this.#ownership,
      takenAt: this.#takenAt,
      stranger: this.#foreignMachines.machineToReport(this.#probedUntil),
    }
  }

  /**
   * Advances the election and returns the actions to perform. `observation` is undefined while the probe rules are not
   * installed.
   */
  step(
    candidacy: CandidateForLanAddress | undefined,
    observation: ObservedUseOfLanAddress | undefined,
    now: Millis,
  ): ActionOnLanAddress[] {
    const prober = this.#prober
    if (!prober.isDelayed) this.#probedUntil = now
    this.#nextStepAt = now + observeIntervalMs
    return prober.during(() => this.#step(candidacy, observation, now))
  }

  #step(
    candidacy: CandidateForLanAddress | undefined,
    observation: ObservedUseOfLanAddress | undefined,
    now: Millis,
  ): ActionOnLanAddress[] {
    // A probe that was never sent must not count as unanswered, for any address of its series.
    if (candidacy && !observation) this.#prober.restartSilence(undefined)
    if (!candidacy || !observation) {
      this.#prober.joinSeries(undefined)
      this.#prober.restartSilence(undefined)
    }
    if (this.#ownership && !candidacy) this.#lastHeldAt = now
    // Release the address if this host is no longer eligible to hold it on this interface. Also release it if we
    // missed its renewal, for example while the agent was paused, because another host may have taken it since.
    const isLost =
      candidacy?.ifindex !== this.ifindex || now >= this.#renewedAt + lanAddressLifetimeMs
    if (this.#ownership && isLost) return this.#release()
    if (!candidacy) return []
    this.#updateFromCandidacy(candidacy, now)
    if (this.#ownership)
      return this.#stepAsHolder(candidacy, { ownership: this.#ownership, observation }, now)
    return observation ? this.#stepAsStandby(candidacy, observation, now) : []
  }

  #updateFromCandidacy(candidacy: CandidateForLanAddress, now: Millis): void {
    const rivalsFingerprint = candidacy.rivals
      .map(
        ({ tenure, takenAt, served, isAway }) => `${tenure?.since} ${takenAt} ${served} ${isAway}`,
      )
      .join()
    if (rivalsFingerprint !== this.#rivalsFingerprint) {
      this.#announceAt = now
      this.#announcements = 0
    }
    this.#rivalsFingerprint = rivalsFingerprint
    this.ifindex = candidacy.ifindex
    if (activeRivalHolders(candidacy).length > 0) this.#lastHeldAt = now
    if (candidacy.isCutOff) this.#cutOffAt = now
    if (!candidacy.hasSuccessor) this.#handovers = { count: 0, retryAt: never }
  }

  #stepAsStandby(
    candidacy: CandidateForLanAddress,
    { claimingMacs }: ObservedUseOfLanAddress,
    now: Millis,
  ): ActionOnLanAddress[] {
    const foreignMac = this.#foreignMachines.findForeignMac(claimingMacs, candidacy, now)
    if (foreignMac) this.#foreignMachines.recordSighting(foreignMac, now)
    const prober = this.#prober
    const isBarred =
      !candidacy.mayTake || this.#foreignMachines.hasForeignMachine(this.#probedUntil)
    const holder = isBarred ? undefined : lastKnownHolder(candidacy)
    const isHolderMuted = holder !== undefined && !isConfirmedOwnerOfLanAddress(holder)
    this.#isSingledOut =
      claimingMacs.length === 0 && !isHolderMuted && (this.#isSingledOut || prober.isSingledOut)
    prober.joinSeries(
      holder && !this.#isSingledOut ? `${holder.host.text} ${candidacy.rank}` : undefined,
    )
    // Keep restarting the takeover countdown while this host is not allowed to take the address.
    if (isBarred) prober.restartSilence(now)
    if (claimingMacs.length > 0) prober.recordAnswer(now)
    const state = this.#addressState(candidacy, now)
    // Lower-ranked hosts probe less often, to reduce LAN traffic.
    const slowdown = 1 + Math.min(candidacy.rank, 9)
    if (isBarred) return prober.probeIfDue(probeIntervalMs.answered * slowdown, 'routine', now)
    if (prober.silentSince === undefined) {
      // Use the short `vacated` interval if the address has just been released, so that we notice quickly when its
      // previous holder stops answering.
      const pauseMs = probeIntervalMs[state === 'vacated' ? 'vacated' : 'answered']
      const purpose = holder || state === 'unheld' ? 'watch' : 'takeover'
      return prober.probeIfDue(pauseMs * slowdown, purpose, now)
    }
    const backlogMs = (candidacy.addressCount - 1) * backlogMsPerAddress
    const burstAt =
      prober.silentSince +
      takeoverSilenceMs[state] +
      candidacy.rank * (takeoverSilenceMs.perRank + backlogMs) +
      (state === 'held' && isHolderMuted ? backlogMs : 0)
    if (now < burstAt) {
      this.#nextStepAt = Math.min(this.#nextStepAt, burstAt)
      return prober.probeIfDue(probeIntervalMs.silent, 'takeover', now)
    }
    const probesMin = this.#isGivenUp(candidacy, now) ? 1 : prober.probesToProveSilence(now)
    const burst = prober.advanceBurst(probesMin, 'takeover', now)
    return burst === 'complete' ? this.#takeAddress(candidacy, now) : burst
  }

  /** True if the last holder has just released the address, and has said so. */
  #isGivenUp(candidacy: CandidateForLanAddress, now: Millis): boolean {
    return this.#addressState(candidacy, now) === 'vacated' && !lastKnownHolder(candidacy)
  }

  #addressState(
    candidacy: CandidateForLanAddress,
    now: Millis,
  ): 'held' | 'vacated' | 'unheld' | 'new' {
    if (activeRivalHolders(candidacy).length > 0) return 'held'
    if (now < this.#lastHeldAt + recentlyVacatedMs) return 'vacated'
    const wasTaken = this.#takenAt > 0 || candidacy.rivals.some(({ takenAt }) => takenAt > 0)
    return wasTaken ? 'unheld' : 'new'
  }

  #takeAddress(candidacy: CandidateForLanAddress, now: Millis): ActionOnLanAddress[] {
    const { host, rivals } = candidacy
    this.#prober.joinSeries(undefined)
    this.#ownership = { since: 0, host, wasCutOff: true }
    if (this.#isGivenUp(candidacy, now) || rivals.length === 0)
      this.#confirmOwnership(candidacy, now)
    this.#takenAt = Math.max(this.#toEpochSeconds(now), this.#takenAt + 1)
    this.#renewedAt = now
    this.#announcements = 0
    return ['hold', this.#announce(now)]
  }

  #confirmOwnership({ host, rivals, isCutOff }: CandidateForLanAddress, now: Millis): void {
    const after = rivals.map(({ tenure }) => (tenure?.since ?? 0) + 1)
    this.#ownership = {
      since: Math.max(1, this.#toEpochSeconds(now), ...after),
      host,
      wasCutOff: isCutOff,
    }
    this.#isUsedByClient = false
  }

  #stepAsHolder(
    candidacy: CandidateForLanAddress,
    {
      ownership: before,
      observation,
    }: { ownership: LanAddressOwnership; observation: ObservedUseOfLanAddress | undefined },
    now: Millis,
  ): ActionOnLanAddress[] {
    const { host, isCutOff, hasSuccessor } = candidacy
    const wasCutOff =
      isCutOff ||
      !isConfirmedOwnerOfLanAddress(before) ||
      (before.wasCutOff && now < this.#cutOffAt + rejoinGraceMs)
    const ownership = { ...before, host, wasCutOff }
    this.#ownership = ownership
    const { count, retryAt } = this.#handovers
    const handsOver = hasSuccessor && now >= retryAt
    if (handsOver)
      this.#handovers = { count: count + 1, retryAt: now + initialHandoverDelayMs * 4 ** count }
    if (handsOver || (observation && this.#mustYield(candidacy, { ownership, observation }, now)))
      return this.#release()
    const actions = observation ? this.#defend(candidacy, now) : []
    if (now < this.#renewedAt + renewIntervalMs) return actions
    this.#renewedAt = now
    return ['hold', ...actions]
  }

  /**
   * True if this host must give up the address because a rival host also holds it. We yield only to a rival that we
   * can hear on the LAN, so that each side of a partitioned LAN keeps a holder.
   */
  #mustYield(
    candidacy: CandidateForLanAddress,
    {
      ownership,
      observation,
    }: { ownership: LanAddressOwnership; observation: ObservedUseOfLanAddress },
    now: Millis,
  ): boolean {
    // Ignore our own MAC address, because some switches send a host's broadcasts back to it.
    const claims = observation.claimingMacs.filter((mac) => mac !== candidacy.mac)
    const foreignMac = this.#foreignMachines.findForeignMac(claims, candidacy, now)
    if (
      observation.isUsedByClient &&
      !isConfirmedOwnerOfLanAddress(ownership) &&
      !this.#isUsedByClient
    ) {
      this.#isUsedByClient = true
      this.#prober.restartBurst()
      this.#announceAt = now
    }
    if (claims.length === 0) return false
    this.#prober.recordAnswer(now)
    this.#announceAt = now + announceDelayMs.afterClaim
    this.#conflictSince ??= now
    if (
      !foreignMac ||
      (isConfirmedOwnerOfLanAddress(ownership) && now < this.#conflictSince + conflictGraceMs)
    )
      return (
        !isConfirmedOwnerOfLanAddress(ownership) ||
        activeRivalHolders(candidacy).some((each) => winsConflict(each, ownership))
      )
    for (const at of [this.#conflictSince, now])
      this.#foreignMachines.recordSighting(foreignMac, at)
    return true
  }

  #defend(candidacy: CandidateForLanAddress, now: Millis): ActionOnLanAddress[] {
    const isContested =
      this.#conflictSince !== undefined || activeRivalHolders(candidacy).length > 0
    const purpose: ProbePurpose = isContested ? 'conflict' : 'routine'
    if (now < this.#announceAt)
      return this.#prober.probeIfDue(
        probeIntervalMs[isContested ? 'answered' : 'holding'],
        purpose,
        now,
      )
    // Clients may be waiting for the confirmation, or for the first announcement after a change.
    const urgent = this.#announcements === 0 ? 'conflict' : purpose
    const burst = this.#prober.advanceBurst(1, this.#isUsedByClient ? 'takeover' : urgent, now)
    if (burst !== 'complete') return burst
    if (this.#isUsedByClient) this.#confirmOwnership(candidacy, now)
    return [this.#announce(now)]
  }

  #announce(now: Millis): ActionOnLanAddress {
    this.#announceAt = now + announceDelayMs[this.#announcements === 0 ? 'second' : 'later']
    this.#announcements += 1
    this.#conflictSince = undefined
    return 'announce'
  }

  #release(): ActionOnLanAddress[] {
    this.#ownership = undefined
    this.#prober.restartSilence(undefined)
    this.#isUsedByClient = false
    return ['release']
  }

  #toEpochSeconds(now: Millis): number {
    return Math.floor((now + this.#wallOffsetMs) / 1_000)
  }
}

const activeRivalHolders = ({ rivals }: CandidateForLanAddress): LanAddressOwnership[] =>
  rivals.flatMap(({ tenure, isAway }) => (tenure && !isAway ? tenure : []))

const lastKnownHolder = (candidacy: CandidateForLanAddress): LanAddressOwnership | undefined =>
  activeRivalHolders(candidacy)[0] ?? candidacy.rivals.find(({ tenure }) => tenure)?.tenure

/**
 * True if `a` wins when two hosts hold the same address. To pick the host that clients most likely use, prefers:
 * 1. the host that never lost contact with the cluster;
 * 2. the host that became the holder last.
 */
const winsConflict = (a: LanAddressOwnership, b: LanAddressOwnership): boolean =>
  (Number(a.wasCutOff) - Number(b.wasCutOff) ||
    b.since - a.since ||
    compareAddresses(a.host, b.host)) < 0
