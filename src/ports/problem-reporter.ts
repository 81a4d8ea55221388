/** Reports a condition when it begins, changes or ends. */

import type { ProblemReport } from '../core/event.ts'
import { errorMessageOf } from './errors.ts'

/**
 * Returns a function to call with the current error, or with undefined or an empty string once the problem has cleared.
 * Only changes are reported.
 */
export function problemReporter(
  reportProblem: (report: ProblemReport) => void,
  condition: Pick<ProblemReport, 'code' | 'subject'>,
): (thrown: unknown) => void {
  let reported = ''
  return (thrown = '') => {
    const reason = errorMessageOf(thrown)
    if (reason === reported) return
    reported = reason
    reportProblem({ ...condition, reason, active: reason !== '' })
  }
}
