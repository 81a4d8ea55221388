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

export function addDurationToHistogram(histogram: DurationHistogram, durationMs: Millis): void {
  const bucket = histogram.boundsMs.findIndex((bound) => durationMs <= bound)
  const index = bucket < 0 ? histogram.boundsMs.length : bucket
  histogram.counts[index] = (histogram.counts[index] ?? 0) + 1
  histogram.sumMs += durationMs
}
