/** Decides which names Docker must pass on to our resolver, for the programs that ask 127.0.0.11. */

import { localAliasDomain } from '../../../../core/addresses/declared-networks.ts'
import type { Plan, PlannedMember } from './networks.ts'
import { containerNamesOf } from './project.ts'

/** Docker would answer these for `clients` from this host alone, and with any project's container on starling's network. */
export function namesForTheResolver(
  { project }: Plan,
  clients: readonly PlannedMember[],
): string[] {
  const uses = Map.groupBy(
    clients.flatMap(({ attachments }) => attachments),
    ([{ key }]) => key,
  )
  const names = [...project.services].flatMap(([name, { networks = {}, hostname }]) => [
    ...Object.values(networks).flatMap((each) => [name, ...(each?.aliases ?? [])]),
    hostname,
    ...(Object.keys(networks).some((key) => uses.get(key)?.length === clients.length)
      ? []
      : containerNamesOf(project, name)),
  ])
  const ofLinks = clients.flatMap(({ declaration }) => declaration.links?.map(([alias]) => alias))
  // A link is written `TARGET:NAME`.
  return [...new Set([...names, ...ofLinks])].flatMap((name) =>
    name && !name.includes(':') ? name : [],
  )
}

/** Docker forwards a name whose link leads nowhere. */
export const linkToTheResolver = (name: string): string => `anywhere.${localAliasDomain}:${name}`
