/** Refuses a command before it replaces the agent with one that would not start. */

import { findMissingAdmission } from '../config/missing-admission.ts'
import { formatConfigProblem, type LoadedConfig } from '../config/source.ts'
import { CommandError } from './session.ts'

export function assertAdmission(loaded: LoadedConfig): void {
  const problem = findMissingAdmission(loaded)
  if (problem)
    throw new CommandError('usage', `nothing was changed: ${formatConfigProblem(problem)}`)
}
