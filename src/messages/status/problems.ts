/** Arranges problems as a tree, with each problem below its cause. */

import type { ProblemInfo } from '../../wire/proto/starling.ts'

export interface NestedProblem extends ProblemInfo {
  /**
   * How deeply this problem is nested under the problems that caused it, or 0 if it has no known cause. Fixing a cause
   * also fixes the problems under it.
   */
  readonly depth: number
}

/**
 * Orders problems so that each follows the problem that caused it. Returns at most three per code, and `limit` in
 * total. Without the limit per code, one fault that breaks a thousand routes would push all other problems off the
 * screen.
 */
export function nestProblemsUnderCauses(
  problems: readonly ProblemInfo[],
  limit: number,
): readonly NestedProblem[] {
  const shown: NestedProblem[] = []
  const seen = new Map<string, number>()
  const show = (problem: ProblemInfo, position: number, depth: number): void => {
    const countForCode = (seen.get(problem.code) ?? 0) + 1
    seen.set(problem.code, countForCode)
    if (countForCode > problemsPerCodeMax || shown.length >= limit) return
    shown.push({ ...problem, depth })
    for (const [index, each] of problems.entries()) {
      if (each.cause === position) show(each, index + 1, depth + 1)
    }
  }
  for (const [index, problem] of problems.entries()) {
    // Start with the top-level problems: those without a cause, and those whose cause is missing because `problems` was
    // truncated.
    if (problem.cause === 0 || problem.cause > problems.length) show(problem, index + 1, 0)
  }
  return shown
}

const problemsPerCodeMax = 3

/** False for a note, which leaves a host's state OK. A node that is down always counts, whatever its level. */
export const isFault = ({ code, level }: Pick<ProblemInfo, 'code' | 'level'>): boolean =>
  level !== 'info' || code === 'node-down'
