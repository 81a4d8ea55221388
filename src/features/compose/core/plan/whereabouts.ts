/** Says in words where a project's services are. */

import { formatShortList } from '../../../../core/text/format-list.ts'
import type { ServicePlacement } from './placement.ts'

/** A project of plain Compose on another host may only have the same name. */
export const placementsElsewhere = (placements: readonly ServicePlacement[]): ServicePlacement[] =>
  placements.filter(({ own, state }) => !own && state !== 'plain')

export function formatHost({ nodeName, state, agentDown }: ServicePlacement): string {
  if (state === 'host-down') return `${nodeName} (which is down)`
  return agentDown ? `${nodeName} (whose agent is down)` : nodeName
}

export const formatHosts = (placements: readonly ServicePlacement[]): string =>
  formatShortList(placements.map(formatHost).sort())

/** Returns one line for each group of services that are on the same other hosts. */
export function describeWhereabouts(placements: readonly ServicePlacement[]): string[] {
  const local = new Set(placements.flatMap(({ own, service }) => (own ? service : [])))
  const places = Array.from(
    Map.groupBy(placementsElsewhere(placements), ({ service }) => service),
    ([service, all]) => ({
      service,
      place: `${local.has(service) ? 'also ' : ''}on ${formatHosts(all)}`,
    }),
  )
  return Array.from(
    Map.groupBy(places, ({ place }) => place),
    ([place, all]) => {
      const services = formatShortList(all.map(({ service }) => service).sort())
      return `${services} ${all.length > 1 ? 'are' : 'is'} ${place}, and this command acts only on this host`
    },
  )
}

export function stateAndHealthOf({ state, agentDown }: ServicePlacement): [string, string] {
  if (state === 'host-down') return ['host down', '-']
  if (agentDown) return ['agent down', '-']
  if (['healthy', 'unhealthy', 'starting'].includes(state)) return ['running', state]
  if (state === 'unknown') return ['running', 'unknown']
  return [state === 'tentative' ? 'creating' : state, '-']
}
