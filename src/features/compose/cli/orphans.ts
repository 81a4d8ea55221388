/** Finds the services of this host that the file no longer has. */

import { assignedServices, type ServicePlacement } from '../core/plan/placement.ts'
import type { Project } from '../core/plan/project.ts'
import { flagOf, type Invocation } from './arguments.ts'
import { type ComposeVariables, isTrue } from './compose-variables.ts'

/** Returns the services whose containers the command removes as orphans. */
export function removedOrphans(found: {
  readonly invocation: Invocation
  readonly project: Project
  readonly isWhole: boolean
  readonly variables: ComposeVariables
  readonly placements: readonly ServicePlacement[]
}): string[] {
  const { invocation, project, isWhole, variables, placements } = found
  const byDefault =
    ['up', 'down'].includes(invocation.command) && isTrue(variables.COMPOSE_REMOVE_ORPHANS)
  const removes = flagOf(invocation.options, 'remove-orphans') ?? byDefault
  // A service of another profile is no orphan.
  if (!removes || !isWhole) return []
  return assignedServices(placements).filter((name) => !project.services.has(name))
}
