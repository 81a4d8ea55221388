/** Sends and echoes the datagrams that test paths. */

import type { Event } from '../core/event.ts'
import type { Probes } from '../core/paths/probe.ts'

export type ProbeEvent = Extract<
  Event,
  { type: 'probe-echoed' | 'probes-blocked' | 'probes-overrun' }
>

export interface ProbePort {
  /** Never throws. An echo is delivered only if it comes from somebody who has seen the probe. */
  send(probes: Probes): void
}
