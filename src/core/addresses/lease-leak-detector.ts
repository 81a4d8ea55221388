/**
 * Finds leases whose containers ended without releasing them. Never frees an address that a container may still use.
 */

import type { Address } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { Ipam } from './ipam.ts'
import type { ContainerLivenessResult, Lease } from './lease.ts'
import { LeaseLivenessProber } from './lease-liveness-prober.ts'

/**
 * Up to this many leaked leases are always freed. A larger batch is held back if it exceeds a quarter of all leases,
 * because that suggests a different fault.
 */
const exemptBatchSizeMax = 8

type ContainerCheck =
  /**
   * The first check that a new container exists. Later checks can detect its exit only if this check has seen it
   * running.
   */
  | { readonly type: 'meet' }
  | { readonly type: 'evaluate' }
  /** The containers in `candidates` did not answer ARP or NDP. This step double-checks that they are gone. */
  | { readonly type: 'confirm'; readonly candidates: readonly Lease[] }

export class LeaseLeakDetector {
  readonly #context: AgentContext
  readonly #ipam: Ipam
  /** How long a container must be missing before its lease is freed. Also the interval between checks. */
  readonly #leakTimeoutMs: Millis
  readonly #livenessProber: LeaseLivenessProber
  readonly #timer: Timer
  #pendingCheck: ContainerCheck | undefined
  #uncheckedLeases: readonly Lease[] = []
  /** True while an ARP or NDP probe is in progress. */
  #isProbing = false
  /** The leases that may have leaked, and whose addresses are now being probed with ARP or NDP. */
  #leasesBeingProbed: readonly Lease[] = []
  /** The possibly leaked leases whose addresses did not answer the last ARP or NDP probe. */
  #unresponsiveLeases: readonly Lease[] = []
  #nextCheckAt: Millis
  /** When each leased address's container was first found to be missing, keyed by address. */
  #missingSince = new Map<string, Millis>()
  /**
   * Leases that look leaked, but that we did not free because implausibly many appeared at once. The key is the reason
   * for suspicion: `missed` (container not found) or `silent` (no ARP or NDP reply).
   */
  readonly #unfreedSuspects = new Map<string, readonly Lease[]>()

  constructor(context: AgentContext, ipam: Ipam) {
    const { leakMs: leakTimeoutMs } = context.config.timing
    this.#context = context
    this.#ipam = ipam
    this.#leakTimeoutMs = leakTimeoutMs
    this.#livenessProber = new LeaseLivenessProber(leakTimeoutMs, context.now)
    // Wait a full `leakTimeoutMs` after startup before the first check for leaked addresses, so that the agent has
    // time to observe the host.
    this.#nextCheckAt = context.now + leakTimeoutMs
    this.#timer = context.createTimer('leaks', () => context.wake('leases'))
  }

  flush(): void {
    const granted = this.#ipam.takeGranted()
    for (const { address } of granted) this.#missingSince.delete(address.text)
    this.#uncheckedLeases = [...this.#uncheckedLeases, ...granted.filter(hasKnownNamespace)]
    if (!this.#pendingCheck) this.#startDueCheck()
    const isBusy = this.#pendingCheck !== undefined || this.#isEvaluating
    this.#timer.dueAt(isBusy ? Number.POSITIVE_INFINITY : this.#nextCheckAt)
  }

  handleInspectionResults(answers: readonly ContainerLivenessResult[]): void {
    const check = this.#pendingCheck
    if (!check) return
    this.#pendingCheck = undefined
    this.#context.wake('leases')
    for (const { address, life, by } of answers) {
      if (life === 'alive') this.#ipam.markSeenAlive(address, by)
    }
    if (check.type === 'meet') return
    const missed = this.#findMissingContainers(answers)
    if (check.type === 'evaluate') this.#evaluateMissing(missed)
    else this.#freeConfirmedLeaks(check.candidates, missed)
  }

  /** Handles the result of an ARP or NDP probe. A container that answers is alive, whatever the other checks found. */
  handleProbeResult(silent: readonly Address[]): void {
    this.#isProbing = false
    this.#context.wake('leases')
    const isThere = (lease: Lease) => this.#ipam.leaseAt(lease.address) === lease
    const unanswered = this.#livenessProber.findLeasesSilentTwice(silent)?.filter(isThere)
    if (unanswered)
      for (const lease of this.#dropIfImplausiblyMany('silent', unanswered)) this.#freeOne(lease)
    const isSilent = ({ address }: Lease) => silent.some(({ text }) => text === address.text)
    for (const lease of this.#leasesBeingProbed) {
      if (!isSilent(lease)) this.#missingSince.delete(lease.address.text)
    }
    this.#unresponsiveLeases = this.#leasesBeingProbed.filter(isSilent)
    this.#leasesBeingProbed = []
  }

  problems(): Problem[] {
    const leases = this.#unfreedSuspectCount
    return leases > 0 ? [{ code: 'leaks-held-back', leases }] : []
  }

  get #unfreedSuspectCount(): number {
    // Count only the suspected leaks whose leases still exist. The operator may have released some in the meantime.
    const all = [...this.#unfreedSuspects.values()].flat()
    return all.filter((lease) => this.#ipam.leaseAt(lease.address) === lease).length
  }

  get #isEvaluating(): boolean {
    return this.#isProbing || this.#unresponsiveLeases.length > 0
  }

  #startDueCheck(): void {
    const { now } = this.#context
    if (this.#unresponsiveLeases.length > 0) {
      this.#checkAll({ type: 'confirm', candidates: this.#unresponsiveLeases })
      this.#unresponsiveLeases = []
    } else if (this.#nextCheckAt <= now && !this.#isEvaluating) {
      this.#nextCheckAt = now + this.#leakTimeoutMs
      this.#checkAll({ type: 'evaluate' })
    } else {
      // Inspect new containers right away, rather than at the next periodic check. We can detect that a container has
      // exited only if we once saw it running.
      this.#inspectContainers(this.#uncheckedLeases, { type: 'meet' })
    }
  }

  #checkAll(check: ContainerCheck): void {
    this.#inspectContainers(this.#ipam.view().leases().filter(hasKnownNamespace), check)
  }

  #inspectContainers(leases: readonly Lease[], pendingCheck: ContainerCheck): void {
    this.#uncheckedLeases = []
    if (leases.length === 0) return pendingCheck.type === 'evaluate' ? this.#probe([]) : undefined
    this.#pendingCheck = pendingCheck
    const questions = leases.map(({ address, witness }) => {
      const { path, inode } = witness
      return { address, path, inode }
    })
    this.#context.emit({ type: 'inspect-containers', questions })
  }

  #findMissingContainers(answers: readonly ContainerLivenessResult[]): readonly Address[] {
    const liveInterfaces = new Set<string>()
    for (const { address, life } of answers) {
      const lease = this.#ipam.leaseAt(address)
      if (lease && life === 'alive') liveInterfaces.add(interfaceKeyOf(lease))
    }
    const isMissed = ({ address, life, by }: ContainerLivenessResult): boolean => {
      const lease = this.#ipam.leaseAt(address)
      if (!lease) return false
      // `elsewhere` means that the inode of the container's network namespace was found at another path. If a live
      // container has the same inode and interface name, the kernel has reused the inode, so this lease's container is
      // gone.
      if (life === 'elsewhere') return liveInterfaces.has(interfaceKeyOf(lease))
      return life === 'gone' && by !== '' && lease.seenBy === by
    }
    return answers.filter(isMissed).map(({ address }) => address)
  }

  #evaluateMissing(missed: readonly Address[]): void {
    const { now } = this.#context
    const before = this.#missingSince
    this.#missingSince = new Map(missed.map(({ text }) => [text, before.get(text) ?? now]))
    const isLong = ({ text }: Address) => now - (before.get(text) ?? now) >= this.#leakTimeoutMs
    const candidates = missed.filter(isLong).flatMap((address) => this.#ipam.leaseAt(address) ?? [])
    this.#probe(this.#dropIfImplausiblyMany('missed', candidates))
  }

  /**
   * Returns `candidates`, the leases suspected of having leaked. If there are implausibly many, some other fault is
   * likely, so this returns an empty list and none are freed.
   */
  #dropIfImplausiblyMany(why: 'missed' | 'silent', candidates: readonly Lease[]): readonly Lease[] {
    const plausibleMax = Math.max(exemptBatchSizeMax, Math.floor(this.#ipam.size / 4))
    const wasHeldBack = this.#unfreedSuspectCount > 0
    const isMany = candidates.length > plausibleMax
    this.#unfreedSuspects.set(why, isMany ? candidates : [])
    if (!isMany) return candidates
    if (!wasHeldBack)
      this.#context.note({ code: 'leaks-held-back', leases: this.#unfreedSuspectCount })
    return []
  }

  /**
   * Sends ARP or NDP probes to check whether containers still exist. Probes the `candidates`, which are leases that
   * may have leaked. Occasionally also probes the containers that cannot be checked in any other way.
   */
  #probe(candidates: readonly Lease[]): void {
    const held = this.#ipam.view().leases()
    const all = [...candidates, ...this.#livenessProber.takeLeasesToProbe(held, this.#context.now)]
    if (all.length === 0) return
    this.#isProbing = true
    this.#leasesBeingProbed = candidates
    const questions = all.map(({ address, subnet }) => ({ address, from: gatewayOf(subnet) }))
    this.#context.emit({ type: 'probe-addresses', questions })
  }

  #freeConfirmedLeaks(candidates: readonly Lease[], missed: readonly Address[]): void {
    for (const lease of candidates) {
      const { text } = lease.address
      this.#missingSince.delete(text)
      // Skip a lease that was released during the check. Its address may already belong to another container.
      if (this.#ipam.leaseAt(lease.address) !== lease) continue
      if (missed.some((address) => address.text === text)) this.#freeOne(lease)
    }
  }

  #freeOne(lease: Lease): void {
    this.#ipam.releaseLease(lease)
    this.#context.note({ code: 'lease-leaked', address: lease.address.text, ...lease.attachment })
  }
}

const hasKnownNamespace = ({ attachment, witness }: Lease): boolean =>
  attachment.door === 'cni' && witness.path !== '' && witness.inode !== ''

const interfaceKeyOf = ({ attachment, witness }: Lease): string =>
  `${witness.inode} ${attachment.ifname}`
