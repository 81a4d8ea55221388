/**
 * The network path to one remote host for one address family. Holds the possible ways to reach the host (candidates),
 * which of them is in use, and the results of probing it.
 */

import { type Address, address, type Family } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import { type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import type { EncapsulationReason } from '../kernel/route.ts'
import type { NodeId, NodeRecord } from '../records/record.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import { minimumMtuByFamily, type PathCandidate } from './candidates.ts'
import type { DetectedNat, EncryptionRefusalReason, NoTunnelReason } from './path-view.ts'
import type { ProbeFailureReason } from './probe.ts'

export class PathToPeer {
  readonly family: Family
  record: NodeRecord
  /** The destination prefixes that are routed over this path. */
  readonly prefixes = new Map<string, Prefix>()
  /** The remote host's container subnet. The host answers probes at this subnet's gateway address. */
  subnet: Prefix | undefined
  /** The possible ways to reach the remote host (directly or through a tunnel, for example), best first. */
  candidates: readonly PathCandidate[] = []
  /** True if a better way to reach the host has appeared, and no test of it is scheduled yet. */
  hasNewCandidate = false
  /** Why no tunnel to the remote host is possible. Undefined if one is possible. */
  noTunnelReason: NoTunnelReason | undefined
  /** Why the path cannot be encrypted although encryption is needed. While this is set, the host is unreachable. */
  encryptionRefusal: EncryptionRefusalReason | undefined
  /** True if both hosts are behind NAT and appear to be on different LANs (their `nat.site` ids differ). */
  crossesSites = false
  /** How many connectivity tests this path has failed. Counted only for encrypted paths. */
  failures = 0
  /**
   * True if the remote host does not answer WireGuard's handshakes. Set only for paths that we cannot test with our
   * own probes.
   */
  lacksHandshake = false
  /** The address at which we last reached the peer, if it differs from the address in the peer's record. */
  dialledAt: Address | undefined
  /** Why this path needs a tunnel, for display to the operator. Relevant only if it uses one. */
  tunnelReason: EncapsulationReason = 'direct-silent'
  /**
   * True while no candidate path can be chosen, because the kernel has not yet reported this host's uplink or the route
   * to the remote host.
   */
  isUndecided = true
  /** How traffic currently reaches the remote host: directly, through VXLAN or WireGuard, or through a relay. */
  current: PathCandidate | undefined
  /**
   * The candidate path under test, as an alternative to `current`. It carries only probes, between addresses that no
   * container uses.
   */
  trial: PathCandidate | undefined
  /**
   * The candidate path that was in use before `current`. The tunnel firewall keeps accepting its packets until the
   * other host has switched too.
   */
  previousCandidate: PathCandidate | undefined
  /** True while we test whether a larger MTU works. A temporary route lets the oversized probes through. */
  isProbingLargerMtu = false
  /**
   * True if both hosts' bridges have the same IP address, as can happen during a subnet conflict. Probes must then use
   * other addresses.
   */
  sharesGateway = false
  /** The MTU measured by probes. Set only if it is lower than the expected MTU, `current.mtu`. */
  measuredMtu: number | undefined
  /**
   * `searching` means that probes fail and other ways to reach the host are being tried. No problem is reported during
   * the search.
   */
  state: 'untested' | 'works' | 'searching' | 'silent' = 'untested'
  silence: ProbeFailureReason = 'dropped'
  rttMs: Millis | undefined
  answeredAt: Millis | undefined
  /** The error that prevented this host from sending probes when it last tested this path. */
  probeSendError: string | undefined
  nat: DetectedNat | undefined
  readonly #configuredMtu: number | undefined

  constructor(record: NodeRecord, family: Family, configuredMtu: number | undefined) {
    this.#configuredMtu = configuredMtu
    this.record = record
    this.family = family
  }

  get node(): NodeId {
    return this.record.origin
  }

  get isSilent(): boolean {
    return this.state === 'searching' || this.state === 'silent' || this.lacksHandshake
  }

  /**
   * The relay that this path has fallen back to. Undefined if the path uses no relay, or if the relay is the path's
   * first choice.
   */
  get fallbackRelay(): NodeId | undefined {
    const { current, candidates } = this
    return current?.kind === 'relay' && current.id !== candidates[0]?.id ? current.relay : undefined
  }

  /** The ways of reaching the remote host that rank above the one in use. */
  get betterCandidates(): readonly PathCandidate[] {
    const rank = this.candidates.findIndex(({ id }) => id === this.current?.id)
    return rank < 0 ? this.candidates : this.candidates.slice(0, rank)
  }

  get usesTrialAddresses(): boolean {
    return this.trial !== undefined || this.sharesGateway
  }

  /**
   * The /32 or /128 prefix that needs a temporary route while this path is tested. Undefined if no route is needed.
   */
  get testRoute(): Prefix | undefined {
    const { subnet, trial, isProbingLargerMtu } = this
    if (!subnet || !(trial || isProbingLargerMtu)) return undefined
    return singleAddressPrefix(this.probeAddressIn(subnet))
  }

  probeAddressIn(subnet: Prefix): Address {
    return this.usesTrialAddresses ? addressForPathTests(subnet) : gatewayOf(subnet)
  }

  /** The MTU for the routes that use this path. */
  get mtu(): number {
    const ceiling = this.current?.mtu ?? 0
    const wanted = this.#configuredMtu ?? this.measuredMtu ?? ceiling
    return Math.min(ceiling, Math.max(minimumMtuByFamily[this.family], wanted))
  }

  /**
   * Selects the candidate path that carries the traffic. If it differs from the previous one, discards the probe
   * results.
   */
  selectCandidate(candidate: PathCandidate | undefined): void {
    const before = this.current
    this.current = candidate
    if (isDeepEqual(before, candidate)) return
    this.state = 'untested'
    this.measuredMtu = undefined
    this.rttMs = undefined
    this.answeredAt = undefined
  }

  /** Moves the traffic to a candidate path that was probed successfully. */
  switchTo(candidate: PathCandidate): void {
    const { current, measuredMtu } = this
    this.previousCandidate = current
    this.trial = undefined
    this.selectCandidate(candidate)
    this.state = 'works'
    // Carry the measured MTU over to the new candidate path, less any extra encapsulation overhead. Both paths
    // probably cross the same low-MTU link. A later test may raise the MTU.
    if (current && measuredMtu)
      this.measuredMtu = measuredMtu - Math.max(0, current.mtu - candidate.mtu)
  }

  /** Records a successful test. `largest` is the size of the largest probe that passed. */
  recordSuccessfulTest(largest: number, rttMs: Millis | undefined, now: Millis): void {
    const ceiling = this.#configuredMtu ? this.mtu : (this.current?.mtu ?? 0)
    this.measuredMtu = largest < ceiling ? largest : undefined
    this.state = 'works'
    this.probeSendError = undefined
    this.rttMs = rttMs
    this.answeredAt = now
  }
}

/** The relay through which we reach a node, saved so that a restarted agent need not probe for it again. */
export interface StoredRelayChoice {
  readonly node: NodeId
  readonly family: Family
  readonly relay: NodeId
}

/**
 * Returns the network address of a host's subnet, which is used to probe alternative paths to that host. No container
 * has this address, so it can be rerouted without affecting container traffic.
 */
export const addressForPathTests = ({ family, first }: Prefix): Address => address(family, first)
