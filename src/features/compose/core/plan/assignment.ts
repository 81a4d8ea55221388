/** Decides which hosts run each service, for a command that acts on the whole cluster. */

import { supersededAmong } from '../copies.ts'
import { admitsHost, pinnedHostOf } from './constraints.ts'
import { findSplitVolumes } from './limits.ts'
import { isAssigned, type ServicePlacement } from './placement.ts'
import { companionsOf, type Project, replicasOf } from './project.ts'
import { isGlobal } from './stack.ts'

/** The node ids for each service. None means that no host is admitted. */
export type Assignment = ReadonlyMap<string, readonly string[]>

export interface AssignmentFacts {
  /** The hosts that may get services, in the order of preference. */
  readonly nodes: readonly { readonly id: string; readonly names: readonly string[] }[]
  readonly placements: readonly ServicePlacement[]
  /** The hosts that the operator has named for a service, or that have its data. */
  readonly wanted: Assignment
}

/** A service goes where its file places it, else where it belongs, else to the first host. */
export function assignHosts(
  project: Project,
  services: readonly string[],
  { nodes, placements, wanted }: AssignmentFacts,
): Assignment {
  const serviceOf = (name: string) => project.services.get(name) ?? {}
  const admitted = (name: string) =>
    nodes.filter(({ names }) => admitsHost(serviceOf(name), names)).map(({ id }) => id)
  const placed = Map.groupBy(placements.filter(isAssigned), ({ service }) => service)
  const settled = (name: string): string[] => {
    const all = admitted(name)
    if (isGlobal(serviceOf(name)) || pinnedHostOf(serviceOf(name))) return all
    const chosen = wanted.get(name) ?? inUse(placed.get(name) ?? []).map(({ node }) => node)
    return all.filter((node) => chosen.includes(node))
  }
  const choose = (name: string): string[] => {
    const service = serviceOf(name)
    const own = settled(name)
    if (wanted.has(name) || isGlobal(service)) return own
    const perHost = service.deploy?.placement?.max_replicas_per_node
    const count = Math.max(own.length, perHost ? Math.ceil(replicasOf(service) / perHost) : 1)
    const all = admitted(name)
    const near = own.length > 0 ? [] : tiedServices(project, name).flatMap(settled)
    return [...new Set([...own, ...near.filter((node) => all.includes(node)), ...all])].slice(
      0,
      count,
    )
  }
  return new Map(services.map((name) => [name, choose(name)]))
}

/** A copy that another has replaced must not start again. */
const inUse = (copies: readonly ServicePlacement[]): ServicePlacement[] =>
  copies.filter((each) => !supersededAmong(copies).includes(each))

/** Returns the services that must share this one's host, directly or through others. */
export function tiedServices(project: Project, name: string): string[] {
  const all = new Set([name])
  const elsewhere = [...project.services.keys()]
  for (const each of all) {
    const service = project.services.get(each) ?? {}
    const split = service.volumes ? findSplitVolumes(project, { here: [each], elsewhere }) : []
    for (const other of split.flatMap(({ theirs }) => theirs)) all.add(other)
    for (const { companion } of companionsOf(service)) all.add(companion)
    for (const [other, keys] of project.services)
      if (companionsOf(keys).some(({ companion }) => companion === each)) all.add(other)
  }
  return [...all].slice(1)
}

/** Returns the copies that the assignment takes off their hosts. */
export const findLeaving = (
  assignment: Assignment,
  placements: readonly ServicePlacement[],
): ServicePlacement[] =>
  placements.filter(
    (each) => isAssigned(each) && assignment.get(each.service)?.includes(each.node) === false,
  )
