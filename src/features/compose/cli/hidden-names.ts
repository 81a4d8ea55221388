/** Finds the names that Docker would answer with a stranger, for the programs in older containers that ask 127.0.0.11. */

import { Resolver } from 'node:dns/promises'
import { formatShortList } from '../../../core/text/format-list.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { createDockerClient, ignoreNotFound } from '../../docker/docker-client.ts'
import { isChosenName, isMisled } from '../core/names-in-docker.ts'
import { composeLabelOf, type ListedContainer, listedDeclarationOf } from '../list-containers.ts'
import { hasFlag } from './arguments.ts'
import { chosenNamesOf } from './docker-host.ts'
import type { Findings } from './findings.ts'
import { formatCommand } from './notice.ts'

type Risk = Record<'cause' | 'fix', string>

export const findHiddenNames = async (found: Findings, selected: readonly string[]) =>
  (await Promise.all([...hidingNames(found, selected), ...hiddenServices(found)])).flat()

/** A new container's name matters to a neighbour that has a service of that name, and to all if it is an outside name. */
function hidingNames(found: Findings, selected: readonly string[]): Promise<Risk[]>[] {
  const { plan, docker, agent, invocation } = found
  const present = docker.containers.flatMap(chosenNamesOf)
  const members = plan.members.filter(({ name }) => selected.includes(name))
  return members.flatMap(({ name: service, service: { hostname, container_name }, declaration }) =>
    [hostname, container_name].map(async (name = '') => {
      if (!isChosenName(name, plan.project.name) || present.includes(name)) return []
      const neighbours = docker.neighbours.filter((each) =>
        isMisled(name, { client: listedDeclarationOf(each), holder: declaration }),
      )
      const isOutside = neighbours.length > 0 && name.includes('.') && (await mayResolve(name))
      const misled: ListedContainer[] = []
      const byProject = Map.groupBy(neighbours, (each) => composeLabelOf(each, 'project') ?? '')
      for (const [project, all] of byProject) {
        const isUsed = async () =>
          (await agent.glance(project, [name])).some((each) => each.service === name)
        if (isOutside || (project && (await isUsed())))
          misled.push(...(await unlinked(found, all, name)))
      }
      if (misled.length === 0) return []
      const create = formatCommand(invocation, 'create', '--yes', service)
      return [
        {
          cause: `Docker would answer ${name} with ${service} for programs that ask 127.0.0.11 in ${namesOf(misled)}`,
          fix: `choose another name, or first run ${create} and recreate those with starling compose`,
        },
      ]
    }),
  )
}

/** A service that is new in the file may have the name of a stranger that came after the project's containers. */
function hiddenServices(found: Findings): Promise<Risk[]>[] {
  const { plan, docker, survey, invocation } = found
  const isNew = (name: string) =>
    survey.knownServices.length > 0 && !survey.knownServices.includes(name)
  const names = plan.members
    .map(({ name }) => name)
    .filter((name) => isNew(name) && plan.host.foreignNames.includes(name))
  const members = hasFlag(invocation.options, 'force-recreate')
    ? []
    : docker.containers.filter(listedDeclarationOf)
  return names.map(async (name) => {
    const misled = await unlinked(found, members, name)
    const cause = `Docker would answer ${name} with another project's container for programs that ask 127.0.0.11 in ${namesOf(misled)}`
    const fix = `run ${formatCommand(invocation, 'up', '-d', '--force-recreate')}`
    return misled.length > 0 ? [{ cause, fix }] : []
  })
}

async function unlinked({ docker }: Findings, all: readonly ListedContainer[], name: string) {
  const engine = createDockerClient(`unix://${docker.dockerSocket}`)
  const lacks = await Promise.all(
    all.map(async ({ Id }) => {
      const inspected = await ignoreNotFound(engine.call('GET', `/containers/${Id}/json`))
      const networks = (inspected as ListedContainer | undefined)?.NetworkSettings.Networks
      return networks && !networks[docker.network]?.Links?.some((each) => each.endsWith(`:${name}`))
    }),
  )
  return all.filter((_, at) => lacks[at])
}

/** A lookup that fails says nothing about the name. */
const mayResolve = (name: string): Promise<boolean> =>
  new Resolver({ timeout: 1_000, tries: 2 }).resolve4(name).then(
    () => true,
    (thrown) => !['ENOTFOUND', 'EBADNAME'].includes(errorCodeOf(thrown)),
  )

const namesOf = (all: readonly ListedContainer[]): string =>
  formatShortList(all.map(({ Names }) => Names[0]?.slice(1) ?? ''))
