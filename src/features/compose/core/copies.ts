/** Decides which copies of a service with data its name leads to, if several hosts have one. */

export interface Copy {
  readonly node: string
  readonly state: string
  readonly hasData: boolean
  /** Higher for a copy that has replaced the others. */
  readonly rank: number
  /** True if the operator has started it beside a running copy. */
  readonly isJoint: boolean
}

export type Standing = Pick<Copy, 'rank' | 'isJoint'>

/** Returns the copies that must get no callers, because the operator has not asked for several sets of data. */
export function supersededAmong<T extends Copy>(all: readonly T[]): T[] {
  const copies = all.filter(({ hasData }) => hasData)
  const rank = Math.max(...copies.map((each) => each.rank))
  const [first] = copies
    .filter((each) => each.rank === rank && !each.isJoint)
    .sort((a, b) => Number(isOutOfUse(a)) - Number(isOutOfUse(b)) || (a.node < b.node ? -1 : 1))
  return copies.filter((each) => each.rank < rank || (!each.isJoint && each !== first))
}

/**
 * A new copy joins those that serve, or else replaces all others. It takes its rank from the clock, so that it also
 * replaces the copy of a host that the cluster has forgotten.
 */
export function standingOfNewCopy(
  others: readonly (Copy & { readonly agentDown?: boolean })[],
  nowSeconds: number,
): Standing {
  const superseded = supersededAmong(others)
  const serving = others.find(
    (each) => each.hasData && !isOutOfUse(each) && !each.agentDown && !superseded.includes(each),
  )
  return serving
    ? { rank: serving.rank, isJoint: true }
    : { rank: Math.max(nowSeconds, ...others.map(({ rank }) => rank + 1)), isJoint: false }
}

const isOutOfUse = ({ state }: Copy): boolean => ['host-down', 'stopped', 'failed'].includes(state)
