/** Sends and echoes the probe datagrams that test the network paths to other hosts. */

import type { ProbeBatch } from '../core/paths/probe.ts'
import type { AgentEvent } from '../core/vocabulary/event.ts'

export type ProbeEvent = Extract<
  AgentEvent,
  { type: 'probe-echoed' | 'probes-blocked' | 'probes-overrun' }
>

export interface ProbeSender {
  /**
   * Sends datagrams that test the paths to other hosts. Never throws. Replies are authenticated, so only a host that
   * has received a probe can answer it.
   */
  send(probes: ProbeBatch): void
}
