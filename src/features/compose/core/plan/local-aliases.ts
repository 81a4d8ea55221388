/** Decides which names Docker's own resolver answers for the members of a project, and which it leaves to the agent. */

import { agentDomain, localDomainOf } from '../search-domains.ts'
import type { Plan, PlannedMember, PlannedNetwork } from './networks.ts'
import { replicasOf } from './project.ts'

/**
 * Returns links for the names that Docker must not answer for `client`. It would answer from this host alone, and with
 * any project's container on starling's network. But it forwards a name whose link leads nowhere.
 */
export function linksToTheAgent(
  { project, members }: Plan,
  client: PlannedMember,
  foreignNames: readonly string[] = [],
): string[] {
  const names = members.flatMap(({ name, service, declaration, attachments }) => {
    const sharesNetwork = attachments.some(([network]) =>
      client.attachments.some(([each]) => each === network),
    )
    const numbered = Array.from(
      { length: replicasOf(service) },
      (_, at) => `${project.name}-${name}-${at + 1}`,
    )
    return [
      ...declaration.networks.flatMap(({ aliases }) => aliases),
      service.hostname,
      ...(sharesNetwork ? [] : [service.container_name, ...numbered]),
    ]
  })
  const ofLinks = client.declaration.links?.map(([alias]) => alias) ?? []
  return [...new Set([...names, ...ofLinks, ...foreignNames])].flatMap((name) =>
    name ? `${agentDomain}:${name}` : [],
  )
}

/** Returns the aliases of one of `target`'s containers, for each of its Docker networks. */
export function localAliasesOf(
  { project, members, host }: Plan,
  target: PlannedMember,
  containerName: string,
): Map<string, Set<string>> {
  const namesOf = (member: PlannedMember, network: PlannedNetwork): string[] => {
    const { name, service, attachments } = member
    const [, attachment] = attachments.find(([each]) => each === network) ?? []
    const all = [
      name,
      service.hostname,
      service.container_name,
      attachment?.aliases,
      member === target ? containerName : [],
    ]
    return attachment ? all.flatMap((each) => each ?? []) : []
  }
  const carrierOf = ({ localPart, name }: PlannedNetwork) => (localPart ? name : host.network)
  const carriers = [host.network, ...target.attachments.map(([network]) => carrierOf(network))]
  const aliases = new Map(carriers.map((carrier) => [carrier, new Set<string>()]))
  const clients = new Map(
    members.map((each) => [localDomainOf(project.name, each.declaration), each]),
  )
  for (const [domain, { attachments, declaration }] of clients) {
    const { links = [] } = declaration
    // The first of the client's networks that has a name answers it.
    const taken = new Set<string>()
    for (const [network] of attachments) {
      const names = namesOf(target, network).filter((name) => !taken.has(name))
      const visible = [
        ...names.filter((name) => !links.some(([alias]) => alias === name)),
        ...links.flatMap(([alias, name]) => (names.includes(name) ? alias : [])),
      ]
      for (const name of visible) aliases.get(carrierOf(network))?.add(`${name}.${domain}`)
      for (const name of members.flatMap((each) => namesOf(each, network))) taken.add(name)
    }
  }
  return aliases
}
