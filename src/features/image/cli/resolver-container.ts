/** Runs the DNS resolver in a container of its own, so that it does not end with the agent's. */

import type { Change } from '../../../cli/changes/entry.ts'
import { definitionLabel, previousResolverName, resolverContainerName } from '../layout.ts'
import { stopAndRemove } from './agent-container.ts'
import type { LabelledDefinition } from './definitions.ts'
import type { Dockerd } from './dockerd.ts'

/** Returns the change after which a resolver with this definition runs, and no other. */
export async function findMissingResolver(
  dockerd: Dockerd,
  definition: LabelledDefinition,
): Promise<Change[]> {
  const present = await dockerd.inspect(resolverContainerName)
  const label = present?.Config.Labels?.[definitionLabel]
  const isCurrent = label === definition.Labels[definitionLabel]
  if (isCurrent && present?.State.Running && !(await dockerd.inspect(previousResolverName)))
    return []
  const isReplaced = label !== undefined && !isCurrent
  // Both containers bind the same port, so the new one takes the queries before the old one ends.
  const run = async () => {
    await stopAndRemove(dockerd, previousResolverName)
    if (isReplaced) await dockerd.rename(resolverContainerName, previousResolverName)
    if (!isCurrent) await dockerd.create(resolverContainerName, definition)
    if (!isCurrent || !present?.State.Running) await dockerd.start(resolverContainerName)
    await stopAndRemove(dockerd, previousResolverName)
  }
  const action = [
    isReplaced ? 'replace' : 'start',
    `the container ${resolverContainerName}`,
  ] as const
  return [{ subject: 'service', action, run }]
}
