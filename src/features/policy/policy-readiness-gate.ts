/** Delays the reply to a container runtime until the kernel has the rules for the new container. */

import type { Lease } from '../../core/addresses/lease.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { ConntrackCleaner } from './conntrack-cleaner.ts'
import { decideContainerStart } from './core/container-start.ts'
import type { PolicyView } from './core/policy-view.ts'

/**
 * The longest wait for a new container's policy rules to reach the kernel. It is shorter than the CNI plugin's
 * two-second timeout for our reply.
 */
const ruleWriteTimeoutMs = 1_500
/** The wait before Docker is refused. It does not ask again, so a busy boot would leave the container down. */
const dockerRefusalTimeoutMs = 15_000
/**
 * How long a new container's start may be delayed until other hosts' firewall rules accept its traffic. Waiting pays
 * off: if its first SYN were dropped, TCP would take a second to retry.
 */
const admissionTimeoutMs = 500

interface StartGateDeps {
  readonly policy: PolicyView
  readonly conntrack: Pick<ConntrackCleaner, 'isBusy' | 'errorOf'>
  readonly clock: Clock
}

export class PolicyReadinessGate {
  readonly #deps: StartGateDeps
  readonly #waiters = new Set<() => void>()

  constructor(deps: StartGateDeps) {
    this.#deps = deps
  }

  /** Resolves with the reason why the container must not start, or with undefined if it may start. */
  async wait(leases: readonly Lease[]): Promise<string | undefined> {
    const { policy, conntrack, clock } = this.#deps
    const [lease] = leases
    if (!lease) return undefined
    const addresses = leases.map(({ address }) => address)
    const startedAt = clock.now()
    while (true) {
      const { isFinal, refusal } = decideContainerStart(policy, lease, conntrack.errorOf(addresses))
      const admittedAt = refusal ? 0 : (policy.source.admittedAt?.(lease.address.text) ?? 0)
      const mayYetAdmitDocker = refusal && !isFinal && lease.attachment.door === 'docker'
      const replyAt =
        isFinal && !conntrack.isBusy
          ? Math.min(admittedAt, startedAt + admissionTimeoutMs)
          : startedAt + (mayYetAdmitDocker ? dockerRefusalTimeoutMs : ruleWriteTimeoutMs)
      if (clock.now() >= replyAt) return refusal
      await this.#waitForRecheck(replyAt)
    }
  }

  /** Wakes every pending `wait` call, so that it checks again whether its container may start. */
  recheck(): void {
    for (const wake of this.#waiters) wake()
  }

  #waitForRecheck(deadline: Millis): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        cancelTimer()
        this.#waiters.delete(wake)
        resolve()
      }
      const cancelTimer = this.#deps.clock.schedule(deadline, wake)
      this.#waiters.add(wake)
    })
  }
}
