/**
 * Measures one phase of a scenario: the virtual time that it takes to converge, and the messages and kernel writes that
 * it needs.
 */

import type { Millis } from '../../src/core/step/rng.ts'
import type { LogNote } from '../../src/core/vocabulary/note.ts'

/** The measurements of one phase of a scenario. Times are simulated, and relative to the start of the phase. */
export interface PhaseMeasurements {
  readonly name: string
  readonly firstClaimMs: Millis | undefined
  readonly allConfirmedMs: Millis | undefined
  readonly kernelsCompleteMs: Millis | undefined
  readonly settledMs: Millis
  /** The number of agents running at the end of the phase. */
  readonly runningAgents: number
  readonly counts: MessageAndWriteCounts
}

/** Message and kernel write counts, summed over all hosts. */
export interface MessageAndWriteCounts {
  readonly gossipMessages: number
  readonly syncMessages: number
  readonly bytes: number
  /** The number of `probe` messages sent. Each starts a sync exchange between two nodes. */
  readonly probes: number
  readonly kernelWrites: number
}

export class ScenarioPhaseRecorder {
  readonly #startedAt: Millis
  readonly #initialCounts: MessageAndWriteCounts
  #firstClaimAt: Millis | undefined
  #lastConfirmedAt: Millis | undefined
  #lastApplyAt: Millis | undefined

  /** `initialCounts` holds the counters at the start of the phase. */
  constructor(initialCounts: MessageAndWriteCounts, now: Millis) {
    this.#initialCounts = initialCounts
    this.#startedAt = now
  }

  handleNote(note: LogNote, now: Millis): void {
    if (note.code === 'claim-tentative') this.#firstClaimAt ??= now
    if (note.code === 'claim-confirmed') this.#lastConfirmedAt = now
  }

  handleRoutesApplied(now: Millis): void {
    this.#lastApplyAt = now
  }

  end(
    name: string,
    at: { readonly hosts: number; readonly counts: MessageAndWriteCounts },
    now: Millis,
  ): PhaseMeasurements {
    const since = (moment: Millis | undefined) =>
      moment === undefined ? undefined : moment - this.#startedAt
    return {
      name,
      runningAgents: at.hosts,
      settledMs: now - this.#startedAt,
      firstClaimMs: since(this.#firstClaimAt),
      allConfirmedMs: since(this.#lastConfirmedAt),
      kernelsCompleteMs: since(this.#lastApplyAt),
      counts: subtractCounts(this.#initialCounts, at.counts),
    }
  }
}

const subtractCounts = (
  before: MessageAndWriteCounts,
  after: MessageAndWriteCounts,
): MessageAndWriteCounts => ({
  gossipMessages: after.gossipMessages - before.gossipMessages,
  syncMessages: after.syncMessages - before.syncMessages,
  bytes: after.bytes - before.bytes,
  probes: after.probes - before.probes,
  kernelWrites: after.kernelWrites - before.kernelWrites,
})

export function sum<T>(items: Iterable<T>, valueFor: (item: T) => number): number {
  let total = 0
  for (const item of items) total += valueFor(item)
  return total
}
