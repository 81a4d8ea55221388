/** A histogram of how long some kind of work takes. */

import type { Millis } from '../core/step/rng.ts'

export interface DurationHistogram {
  /** The upper bounds of the buckets, in ascending order. */
  readonly boundsMs: readonly Millis[]
  readonly counts: number[]
  sumMs: Millis
}

export const emptyHistogram = (boundsMs: readonly Millis[]): DurationHistogram => ({
  boundsMs,
  counts: [...boundsMs, Number.POSITIVE_INFINITY].map(() => 0),
  sumMs: 0,
})

export function addDurationToHistogram(durations: DurationHistogram, tookMs: Millis): void {
  const place = durations.boundsMs.findIndex((bound) => tookMs <= bound)
  const index = place < 0 ? durations.boundsMs.length : place
  durations.counts[index] = (durations.counts[index] ?? 0) + 1
  durations.sumMs += tookMs
}
