/** Decides which services a command is about, and which of them it gives to this host. */

import type { Copy } from '../copies.ts'
import { admitsHost, pinnedHostOf } from './constraints.ts'
import { companionsOf, type Project } from './project.ts'
import { isGlobal } from './stack.ts'

export interface ServicePlacement extends Copy {
  readonly service: string
  readonly nodeName: string
  readonly own: boolean
  readonly agentDown: boolean
}

export interface Cluster {
  readonly placements: readonly ServicePlacement[]
  /** The names of this host, as a file's constraints may give them. */
  readonly hostNames: readonly string[]
}

export const isAssigned = ({ state }: Pick<ServicePlacement, 'state'>): boolean =>
  state !== 'unknown' && state !== 'plain'

export const isReserved = ({ state }: Pick<ServicePlacement, 'state'>): boolean =>
  state === 'tentative' || state === 'creating'

/** The services that belong to this host. */
export const assignedServices = (placements: readonly ServicePlacement[]): string[] =>
  placements.flatMap(({ service, own, state }) => (own && isAssigned({ state }) ? service : []))

/**
 * Chooses the services for an `up` that names none. `active` are those of the enabled profiles, and `mentioned` those
 * that an option needs, that an earlier command has failed to create, or that are new in the file. Only a host without services takes the
 * other free services.
 */
export function defaultServices(
  project: Project,
  { placements, hostNames }: Cluster,
  { active, mentioned = [] }: { active: readonly string[]; mentioned?: readonly string[] },
): string[] {
  const assigned = new Set(
    assignedServices(placements).filter((name) => project.services.has(name)),
  )
  const byService = Map.groupBy(placements, ({ service }) => service)
  const isFree = (name: string): boolean => {
    const all = byService.get(name) ?? []
    return all.length === 0 || (all.some(({ own }) => own) && !all.some(isAssigned))
  }
  const isChosen = (name: string): boolean => {
    const service = project.services.get(name) ?? {}
    if (!admitsHost(service, hostNames)) return false
    if (assigned.has(name) || isPlacedByFile(project, name)) return true
    const isWanted = assigned.size === 0 || mentioned.includes(name)
    return (
      isWanted &&
      isFree(name) &&
      companionsOf(service).every(({ companion }) => isChosen(companion))
    )
  }
  return active.filter(isChosen)
}

export function isPlacedByFile({ services }: Project, name: string): boolean {
  const service = services.get(name) ?? {}
  return isGlobal(service) || pinnedHostOf(service) !== undefined
}

/** If several hosts take a free service at the same moment, the host with the lowest id keeps the service. */
export const yieldsTo = (rival: ServicePlacement, self: string): boolean =>
  !rival.own && isAssigned(rival) && (rival.state !== 'tentative' || rival.node < self)
