/** Reports a problem when it appears, changes or clears. */

import type { ProblemReport } from '../core/vocabulary/event.ts'
import { errorMessageOf } from './errors.ts'

/**
 * Returns a function to call with the current error, or with undefined once the problem has cleared.
 * Only changes are reported.
 */
export function createProblemReporter(
  reportProblem: (report: ProblemReport) => void,
  condition: Pick<ProblemReport, 'code' | 'subject'>,
): (thrown: unknown) => void {
  let reported: string | undefined
  return (thrown) => {
    const reason = thrown === undefined ? undefined : errorMessageOf(thrown)
    if (reason === reported) return
    reported = reason
    reportProblem({ ...condition, reason: reason ?? '', active: reason !== undefined })
  }
}
