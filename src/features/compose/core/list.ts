/**
 * The list in which a node publishes its Compose services, and the names of its members. A member is a container with
 * declared networks.
 *
 *     shop:db healthy
 *     10.48.0.2,fd00::2 shop !shop_back shop_back/db shop_back/shop-db-1 shop_back/4f1c0e6b2a9d
 *
 * A member's line has its addresses, its project, `!` for each internal network, and its names on each network.
 */

import { declarationOf, spanningNetworksOf } from '../../../core/addresses/declared-networks.ts'
import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import type { ContainerListDefinition } from '../../../core/lists/list-definition.ts'
import { memoized } from '../../../core/step/memoized.ts'

/** Agents that need a list inside the record do not read this one. */
export const composeListDefinition: ContainerListDefinition = {
  name: 'compose',
  bytesMax: 0,
  toLegacyString: () => ({ text: '', omittedCount: 0 }),
  fromLegacyString: () => [],
}

const encode = (text: string): string => encodeURIComponent(text.toWellFormed())

export const serviceWord = ({ project, service }: Record<'project' | 'service', string>): string =>
  `${encode(project)}:${encode(service)}`

export const nameWord = ({ network, name }: Record<'network' | 'name', string>): string =>
  `${encode(network)}/${encode(name.toLowerCase())}`

export const internalWord = (network: string): string => `!${encode(network)}`

export const isServiceLine = (line: string): boolean => !line.includes('/')

/** Returns no line for a container that is not a member. */
export const formatMemberLines = memoized((leases: ContainerLeases): string[] => {
  const [{ workload }] = leases
  const declaration = workload && declarationOf(workload)
  if (!declaration) return []
  const words = spanningNetworksOf(declaration).flatMap(
    ({ name: network, aliases, isInternal }) => [
      ...(isInternal ? [internalWord(network)] : []),
      ...aliases.concat(namesOnAllNetworks(workload)).map((name) => nameWord({ network, name })),
    ],
  )
  const addresses = leases.map(({ address }) => address.text).join()
  return [[addresses, encode(workload.project ?? ''), ...new Set(words)].join(' ')]
})

export const namesOnAllNetworks = (workload: Workload): string[] =>
  [workload.name, workload.shortId, declarationOf(workload)?.hostname].flatMap((name) => name ?? [])
