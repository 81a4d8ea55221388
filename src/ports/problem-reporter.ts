/** Reports a condition when it begins, changes or ends. */

import type { ProblemReport } from '../core/event.ts'
import { reasonOf } from './thrown.ts'

/** The returned function expects what is wrong, or undefined or an empty text if nothing is. */
export function problemReporter(
  reportProblem: (report: ProblemReport) => void,
  condition: Pick<ProblemReport, 'code' | 'subject'>,
): (thrown: unknown) => void {
  let reported = ''
  return (thrown = '') => {
    const reason = reasonOf(thrown)
    if (reason === reported) return
    reported = reason
    reportProblem({ ...condition, reason, active: reason !== '' })
  }
}
