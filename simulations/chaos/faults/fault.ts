/** Types for injecting and repairing faults. */

import type { ChaosHost } from '../chaos-host.ts'
import type { Witness } from '../judge/record.ts'
import type { Fault } from '../plan/schedule.ts'
import type { Site } from '../site.ts'

export interface Victims {
  readonly site: Site
  readonly fault: Fault
  readonly hosts: readonly ChaosHost[]
  /** The first of the affected hosts. */
  readonly host: ChaosHost
}

/** Repairs the fault, and resolves with evidence that it had an effect. */
export type Mend = () => Promise<Witness>

/**
 * Injects a fault, and resolves with its repair function once any immediate effect is visible. Rejects with `NotNow` if
 * the fault cannot apply.
 */
export type Play = (victims: Victims) => Promise<Mend>

/** How long an effect may take to show. Docker restarts a container after a pause that doubles each time. */
export const effectMs = 60_000

/** Thrown if a fault cannot be injected at the moment. The fault is skipped, and the run does not fail. */
export class NotNow extends Error {}

export function unanswered(): never {
  throw new NotNow('its agent does not answer')
}
