/** Types for playing and mending faults. */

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

/** Ends the fault and reports its visible effect. */
export type Mend = () => Promise<Witness>

/** Resolves once the fault has an effect, as far as that is visible at once. Rejects if it is impossible. */
export type Play = (victims: Victims) => Promise<Mend>

/** How long an effect may take to show. Docker restarts a container after a pause that doubles each time. */
export const effectMs = 60_000

/** The fault is impossible at the moment, which is not an error. */
export class NotNow extends Error {}

export function unanswered(): never {
  throw new NotNow('its agent does not answer')
}
