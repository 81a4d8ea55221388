/** Exponential backoff for retries. */

import type { Rng } from './rng.ts'

export interface Backoff {
  readonly minMs: number
  readonly maxMs: number
}

/**
 * Returns the delay after this many consecutive failures. With `rng`, jitter shortens it by up to half, so that nodes
 * do not retry together.
 */
export function backoffMs({ minMs, maxMs }: Backoff, failures: number, rng?: Rng): number {
  const delayMs = Math.min(maxMs, minMs * 2 ** Math.max(0, failures - 1))
  return rng ? delayMs * (0.5 + rng() / 2) : delayMs
}

export const dialBackoff: Backoff = { minMs: 250, maxMs: 10_000 }
