/** Network partitions with overlapping majorities: each host reaches only its neighbours in a ring. */

/** True if the two hosts are too far apart in `ring` to reach each other. */
export function areTooFarApartInRing(ring: readonly number[], one: number, other: number): boolean {
  const steps = Math.abs(ring.indexOf(one) - ring.indexOf(other))
  return Math.min(steps, ring.length - steps) > Math.round(ring.length / 4)
}
