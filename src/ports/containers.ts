/** Finds out whether containers are alive. */

import type { ContainerLivenessQuery, ContainerLivenessResult } from '../core/addresses/lease.ts'
import type { AsyncResult } from './async-result.ts'

export interface ContainerInspector {
  /** Returns the liveness of each container, in order, or `unknown` where it cannot be determined. Never rejects. */
  inspect(
    queries: readonly ContainerLivenessQuery[],
  ): AsyncResult<readonly ContainerLivenessResult[]>
}
