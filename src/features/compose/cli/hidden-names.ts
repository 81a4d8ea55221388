/** Finds the names that Docker would answer with a stranger, for the programs in older containers that ask 127.0.0.11. */

import { Resolver } from 'node:dns/promises'
import { formatShortList } from '../../../core/text/format-list.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { ignoreNotFound } from '../../docker/docker-client.ts'
import { isChosenName, isMisled } from '../core/names-in-docker.ts'
import { composeLabelOf, type ListedContainer, listedDeclarationOf } from '../list-containers.ts'
import { hasFlag } from './arguments.ts'
import { chosenNamesOf } from './docker-host.ts'
import type { Findings } from './findings.ts'
import { formatCommand } from './notice.ts'
import { newInFile } from './selection.ts'

export async function findHiddenNames(found: Findings, selected: readonly string[]) {
  const { plan, docker, invocation } = found
  const risks: Record<'cause' | 'fix', string>[] = []
  const check = async (name: string, clients: ListedContainer[], holder: string, fix: string) => {
    const misled = formatShortList(await namesWithoutLink(found, clients, name))
    const cause = `Docker would answer ${name} with ${holder} for programs that ask 127.0.0.11 in ${misled}`
    if (misled) risks.push({ cause, fix })
  }
  const present = docker.containers.flatMap(chosenNamesOf)
  for (const { name: service, service: keys, declaration: holder } of plan.members)
    for (const name of selected.includes(service) ? [keys.hostname, keys.container_name] : []) {
      if (!name || !isChosenName(name, plan.project.name) || present.includes(name)) continue
      const strangers = docker.neighbours.filter((each) =>
        isMisled(name, { client: listedDeclarationOf(each), holder }),
      )
      const create = formatCommand(invocation, 'create', '--yes', service)
      const fix = `choose another name, or first run ${create} and recreate those with starling compose`
      await check(name, await whoUses(found, strangers, name), service, fix)
    }
  // A service that is new in the file may have the name of a stranger that came after the project's containers.
  const isKept = !hasFlag(invocation.options, 'force-recreate')
  const fix = `run ${formatCommand(invocation, 'up', '-d', '--force-recreate')}`
  for (const name of newInFile(found).filter(
    (each) => isKept && plan.host.foreignNames.includes(each),
  ))
    await check(
      name,
      docker.containers.filter(listedDeclarationOf),
      "another project's container",
      fix,
    )
  return risks
}

/** A name matters to the projects that have a service of that name, and to all if it is an outside name. */
async function whoUses({ agent }: Findings, clients: ListedContainer[], name: string) {
  // A lookup that fails says nothing about the name.
  const mayBeOutside = () =>
    new Resolver({ timeout: 1_000, tries: 2 })
      .resolve4(name)
      .catch((thrown) => !['ENOTFOUND', 'EBADNAME'].includes(errorCodeOf(thrown)))
  if (clients.length > 0 && name.includes('.') && (await mayBeOutside())) return clients
  const users: ListedContainer[] = []
  for (const [project, all] of Map.groupBy(clients, (each) => composeLabelOf(each, 'project')))
    if (project && (await agent.glance(project, [name])).some(({ service }) => service === name))
      users.push(...all)
  return users
}

async function namesWithoutLink(
  { docker, host: { engine } }: Findings,
  clients: ListedContainer[],
  name: string,
) {
  const names: string[] = []
  for (const { Id, Names } of clients) {
    const inspected = await ignoreNotFound(engine.call('GET', `/containers/${Id}/json`))
    const { Links } =
      (inspected as ListedContainer)?.NetworkSettings.Networks?.[docker.network] ?? {}
    if (!Links?.some((each) => each.endsWith(`:${name}`))) names.push(Names[0]?.slice(1) ?? '')
  }
  return names
}
