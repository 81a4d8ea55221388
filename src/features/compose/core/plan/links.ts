/** Decides which names Docker must pass on to our resolver, for the programs that ask 127.0.0.11. */

import {
  localAliasDomain,
  outrankedNetworksOf,
} from '../../../../core/addresses/declared-networks.ts'
import { memoized } from '../../../../core/step/memoized.ts'
import type { Plan, PlannedMember } from './networks.ts'
import { type Attachment, containerNamesOf } from './project.ts'

/**
 * Returns the project's names that Docker must not answer for `clients`. It would answer from this host alone, and with
 * any project's container on starling's network.
 */
export function namesForTheAgent(plan: Plan, clients: readonly PlannedMember[]): string[] {
  const uses = Map.groupBy(
    clients.flatMap(({ attachments }) => attachments),
    ([network]) => network,
  )
  const names = plan.members.flatMap(({ name, service, declaration, attachments }) => {
    const isSharedByAll = attachments.some(([each]) => uses.get(each)?.length === clients.length)
    return [
      ...declaration.networks.flatMap(({ aliases }) => aliases),
      service.hostname,
      ...(isSharedByAll ? [] : containerNamesOf(plan.project, name)),
    ]
  })
  const ofLinks = clients.flatMap(({ declaration }) => declaration.links?.map(([alias]) => alias))
  const outranked = clients.flatMap(({ declaration }) => outrankedNetworksOf(declaration))
  const ofOutranked = plan.networks
    .filter((network) => outranked.some(({ name }) => name === network.name))
    .flatMap((network) => [...(namesByNetwork(plan).get(network) ?? [])])
  return [...new Set([...names, ...ofLinks, ...ofOutranked])].filter(isLinkable)
}

/** Docker forwards a name whose link leads nowhere. */
export const linkToTheAgent = (name: string): string => `anywhere.${localAliasDomain}:${name}`

/** A link is written `TARGET:NAME`. */
const isLinkable = (name: string | undefined): name is string =>
  Boolean(name && !name.includes(':'))

const namesOf = (
  { name, service }: Pick<PlannedMember, 'name' | 'service'>,
  { aliases = [] }: Attachment,
): string[] =>
  [name, service.hostname, service.container_name, ...aliases].flatMap((each) => each ?? [])

const namesByNetwork = memoized(({ project, networks }: Plan) => {
  const byKey = new Map(networks.map(({ key }) => [key, new Set<string>()]))
  for (const [name, service] of project.services)
    for (const [key, attachment] of Object.entries(service.networks ?? {}))
      for (const each of [
        ...namesOf({ name, service }, attachment ?? {}),
        ...containerNamesOf(project, name),
      ])
        byKey.get(key)?.add(each)
  return new Map(networks.map((network) => [network, byKey.get(network.key)]))
})
