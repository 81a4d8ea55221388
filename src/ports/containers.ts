/** Finds out whether containers are alive. */

import type { ContainerAnswer, ContainerQuestion } from '../core/addresses/lease.ts'
import type { Answer } from './answer.ts'

export interface Containers {
  /** Returns one answer per question, in order: `unknown` if it cannot be determined. Never rejects. */
  inspect(questions: readonly ContainerQuestion[]): Answer<readonly ContainerAnswer[]>
}
