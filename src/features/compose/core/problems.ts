/** Derives the problems of this host's Compose projects. */

import { declarationOf, isConfined } from '../../../core/addresses/declared-networks.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import type { NodeId } from '../../../core/records/record.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import { supersededAmong } from './copies.ts'
import type { Directory } from './directory.ts'
import { digestOf } from './list.ts'
import {
  type AssignedProject,
  isDetached,
  isRunning,
  type LocalServices,
} from './local-services.ts'
import { isMisled, namesInDocker } from './names-in-docker.ts'

export interface ClusterSources {
  readonly directory: Pick<Directory, 'placementsIn' | 'filesOf'>
  readonly self: NodeId
  nameOf(node: NodeId): string
}

const sorted = (texts: readonly string[]): string[] => [...new Set(texts)].sort()

export function findDetached({
  projects,
  containers,
}: Omit<LocalServices, 'reservations'>): Problem[] {
  const detached = containers.filter((each) => isRunning(each) && isDetached(each, projects))
  return Array.from(
    Map.groupBy(detached, ({ project }) => project),
    ([project, all]) => ({
      code: 'compose-detached',
      project,
      services: sorted(all.map(({ service }) => service)),
    }),
  )
}

export function findUnprotected(
  projects: readonly AssignedProject[],
  members: readonly Workload[],
): Problem[] {
  const unprotected = members.filter((member) => {
    const declaration = declarationOf(member)
    const project = projects.find(({ name }) => name === member.project)
    return project?.needsIsolation || (declaration && isConfined(declaration))
  })
  const names = sorted(unprotected.map(({ project = '' }) => project))
  return names.length > 0 ? [{ code: 'compose-unprotected', projects: names }] : []
}

/** `starling compose` refuses such a name, but other tools cannot be kept from it. */
export function findHiddenNames(workloads: readonly Workload[]): Problem[] {
  return workloads.flatMap((holder) =>
    (declarationOf(holder) ? [] : namesInDocker(holder))
      .filter((name) => name.includes('.'))
      .flatMap((name): Problem[] => {
        const misled = workloads.filter((each) => {
          const client = declarationOf(each)
          const isForeign = client && each.project !== holder.project
          return isForeign && isMisled(name, { client, holder: undefined })
        })
        const projects = sorted(misled.map(({ project = '' }) => project))
        return projects.length > 0
          ? [{ code: 'compose-name-hidden', name, container: holder.name ?? '', projects }]
          : []
      }),
  )
}

export function findSeparateData(
  { name: project }: AssignedProject,
  { directory, self, nameOf }: ClusterSources,
): Problem[] {
  const byService = Map.groupBy(directory.placementsIn(project), ({ service }) => service)
  return [...byService].flatMap(([service, all]): Problem[] => {
    const superseded = supersededAmong(all)
    const serving = all.filter((each) => each.hasData && !superseded.includes(each))
    const running = superseded.filter(({ state }) => state !== 'host-down')
    if (running.length === 0 || ![...serving, ...running].some(({ node }) => node === self))
      return []
    const namesOf = (copies: typeof all) => copies.map(({ node }) => nameOf(node)).sort()
    return [
      {
        code: 'compose-separate-data',
        project,
        service,
        nodes: namesOf(running),
        serving: namesOf(serving),
      },
    ]
  })
}

export function findDifferingFiles(
  { name: project, file }: AssignedProject,
  { directory, nameOf }: ClusterSources,
): Problem[] {
  const ours = file?.services.map((each) => ({ ...each, key: digestOf(each.name) })) ?? []
  const differences = directory.filesOf(project).flatMap(({ nodes, networks }) => {
    const services = ours.filter(
      (each) => (networks.get(each.key) ?? each.networks) !== each.networks,
    )
    return services.length > 0 ? { nodes, services } : []
  })
  if (differences.length === 0) return []
  const services = sorted(differences.flatMap((each) => each.services.map(({ name }) => name)))
  const nodes = sorted(differences.flatMap((each) => each.nodes.map(nameOf)))
  return [{ code: 'compose-files-differ', project, services, nodes }]
}
