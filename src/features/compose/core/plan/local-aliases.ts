/** Decides which names Docker's own resolver answers for the members of a project, and which it leaves to the agent. */

import { outrankedNetworksOf } from '../../../../core/addresses/declared-networks.ts'
import { memoized } from '../../../../core/step/memoized.ts'
import { agentDomain, localDomainOf } from '../search-domains.ts'
import type { Plan, PlannedMember, PlannedNetwork } from './networks.ts'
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
export const linkToTheAgent = (name: string): string => `${agentDomain}:${name}`

/** A member searches the domain of its largest network, and needs links only for the names of its other networks. */
export function localDomainOfMember(plan: Plan, member: PlannedMember): string {
  const sizeOf = (network: PlannedNetwork) => namesByNetwork(plan).get(network)?.size ?? 0
  const [largest] = member.attachments.map(([each]) => each).sort((a, b) => sizeOf(b) - sizeOf(a))
  return localDomainOf(plan.project.name, largest?.name ?? '')
}

/** Returns a container's aliases on the Docker network `carrier`. */
export function localAliasesOf(
  plan: Plan,
  target: PlannedMember,
  { carrier, containerName }: Record<'carrier' | 'containerName', string>,
): string[] {
  const { project } = plan
  return target.attachments.flatMap(([network, attachment]) => {
    if (carrierOf(network, plan) !== carrier) return []
    const names = [...new Set([...namesOf(target, attachment), containerName])]
    return names.map((name) => `${name}.${localDomainOf(project.name, network.name)}`)
  })
}

/** Returns the links, on a Docker network, that lead from the client's search domain to the aliases of its networks. */
export function localLinksOf(plan: Plan, client: PlannedMember, carrier: string): string[] {
  const own = localDomainOfMember(plan, client)
  // The first of the client's networks that has a name answers it.
  const networkByName = new Map<string, PlannedNetwork>()
  for (const [network] of client.attachments.toReversed())
    for (const name of namesByNetwork(plan).get(network) ?? []) networkByName.set(name, network)
  const links = client.declaration.links ?? []
  const targetByName = new Map([
    ...Array.from(networkByName.keys(), (name) => [name, name] as const),
    ...links,
    ...links.filter(([, target]) => networkByName.has(target)),
  ])
  return [...targetByName].flatMap(([name, target]) => {
    const network = networkByName.get(target)
    if (!isLinkable(name)) return []
    if (!network || !isLinkable(target)) return linkToTheAgent(`${name}.${own}`)
    // A network that is left to Docker also has containers that are not members, and so have no aliases.
    const alias =
      network.fate === 'local'
        ? target
        : `${target}.${localDomainOf(plan.project.name, network.name)}`
    const isNeeded = carrierOf(network, plan) === carrier && alias !== `${name}.${own}`
    return isNeeded ? `${alias}:${name}.${own}` : []
  })
}

/** A link is written `TARGET:NAME`. */
const isLinkable = (name: string | undefined): name is string =>
  Boolean(name && !name.includes(':'))

const carrierOf = ({ localPart, name }: PlannedNetwork, { host }: Plan): string =>
  localPart ? name : host.network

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
