/** Arranges problems for reading, each below its cause. */

import type { ProblemMessage } from '../../wire/proto/starling.ts'

export interface NestedProblem extends ProblemMessage {
  /** 0 for a problem without a known cause. Others need no fix of their own. */
  readonly depth: number
}

/**
 * Sorts problems and limits their number: at most three per code and `atMost` in total. A thousand routes may have one
 * cause, and all causes must fit on one screen.
 */
export function nestedProblems(
  problems: readonly ProblemMessage[],
  atMost: number,
): readonly NestedProblem[] {
  const shown: NestedProblem[] = []
  const seen = new Map<string, number>()
  const show = (problem: ProblemMessage, place: number, depth: number): void => {
    const alike = (seen.get(problem.code) ?? 0) + 1
    seen.set(problem.code, alike)
    if (alike > alikeMax || shown.length >= atMost) return
    shown.push({ ...problem, depth })
    for (const [index, each] of problems.entries()) {
      if (each.cause === place) show(each, index + 1, depth + 1)
    }
  }
  for (const [index, problem] of problems.entries()) {
    // Its cause did not fit.
    if (problem.cause === 0 || problem.cause > problems.length) show(problem, index + 1, 0)
  }
  return shown
}

const alikeMax = 3
