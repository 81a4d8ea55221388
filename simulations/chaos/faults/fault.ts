/** Types for injecting and repairing faults. */

import type { ChaosCluster } from '../chaos-cluster.ts'
import type { ChaosHost } from '../chaos-host.ts'
import type { EvidenceThatFaultTookEffect } from '../evaluation/log-line.ts'
import type { ScheduledFault } from '../plan/schedule.ts'

export interface FaultTargets {
  readonly cluster: ChaosCluster
  readonly fault: ScheduledFault
  readonly hosts: readonly ChaosHost[]
  /** The first of the affected hosts. */
  readonly host: ChaosHost
}

/** Repairs the fault, and resolves with evidence that it had an effect. */
export type FaultRepairFunction = () => Promise<EvidenceThatFaultTookEffect>

/**
 * Injects a fault, and resolves with its repair function once any immediate effect is visible. Rejects with
 * `FaultNotApplicable` if the fault cannot apply.
 */
export type FaultInjector = (victims: FaultTargets) => Promise<FaultRepairFunction>

/**
 * The time limit for a fault's effect to become visible. It allows for Docker's delay before restarting a container,
 * which doubles with each restart.
 */
export const faultActivationTimeoutMs = 60_000

/** Thrown if a fault cannot be injected at the moment. The fault is skipped, and the run does not fail. */
export class FaultNotApplicable extends Error {}

export function throwAgentUnresponsive(): never {
  throw new FaultNotApplicable('its agent does not answer')
}
