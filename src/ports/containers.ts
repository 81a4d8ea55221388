/** Finds out whether containers are alive. */

import type { ContainerAnswer, ContainerQuestion } from '../core/addresses/lease.ts'
import type { Answer } from './answer.ts'

export interface Containers {
  /** Returns the liveness of each container, in order, or `unknown` where it cannot be determined. Never rejects. */
  inspect(questions: readonly ContainerQuestion[]): Answer<readonly ContainerAnswer[]>
}
