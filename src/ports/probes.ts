/** Sends and echoes the datagrams that test paths. */

import type { Event } from '../core/event.ts'
import type { ProbeBatch } from '../core/paths/probe.ts'

export type ProbeEvent = Extract<
  Event,
  { type: 'probe-echoed' | 'probes-blocked' | 'probes-overrun' }
>

export interface ProbeSender {
  /** Sends probes, and never throws. An echo is delivered only if it proves that its sender saw the probe. */
  send(probes: ProbeBatch): void
}
