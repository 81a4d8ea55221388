/**
 * The list in which a node publishes its Compose services, and the names of its members. A member is a container with
 * declared networks.
 *
 *     shop:db healthy data rank=1799000000 joint
 *     shop:* 1x3k9a=kq2m7c;9ze01b=77hd2e !shop_back ~5be1c0
 *     10.48.0.2,fd00::2 shop !shop_back shop_back/db shop_back/shop-db-1 shop_back/4f1c0e6b2a9d
 *
 * - A service's line has its state, and `data` if no other host should have a copy. copies.ts explains the rest.
 * - A file's line has a digest of each service's name and of its networks, `!` for each internal network, and
 *   after `~` a digest of what the services run.
 * - A member's line has its addresses, its project, `!` for each internal network, and its names on each network.
 */

import {
  declarationOf,
  encodeWord,
  nameWord,
  spanningNetworksOf,
} from '../../../core/addresses/declared-networks.ts'
import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import { memoized } from '../../../core/step/memoized.ts'
import { fnv1a } from '../../../core/text/fnv1a.ts'
import type { Standing } from './copies.ts'

export const serviceWord = ({ project, service }: Record<'project' | 'service', string>): string =>
  projectWord(project) + encodeWord(service)

/** Begins the lines of a project's services and of its file. */
export const projectWord = (project: string): string => `${encodeWord(project)}:`

export const fileWord = (project: string): string => `${projectWord(project)}*`

export const dataWord = 'data'

export const projectOfServiceLine = (line: string): string => line.slice(0, line.indexOf(':'))

export const standingWords = ({ rank, isJoint }: Standing): string[] => [
  `rank=${rank}`,
  ...(isJoint ? ['joint'] : []),
]

export const parseStanding = (words: readonly string[]): Standing => ({
  rank: Number(words.find((word) => /^rank=\d{1,12}$/.test(word))?.slice('rank='.length) ?? 0),
  isJoint: words.includes('joint'),
})

/** The programs for which shared labels are supported. The keys of a program's labels begin with its name. */
export const labelReaders = ['traefik', 'prometheus'] as const

export const labelReadersFor = (labels: object | null | undefined): string[] =>
  labelReaders.filter((name) =>
    Object.keys(labels ?? {}).some((key) => key.toLowerCase().split(/[./]/)[0] === name),
  )

/** Marks a service whose running containers have labels for that program. */
export const labelledWord = (reader: string): string => `#${reader}`

export const digestOf = (text: string): string => (fnv1a(text) >>> 0).toString(36)

export const internalWord = (network: string): string => `!${encodeWord(network)}`

export const isServiceLine = (line: string): boolean => !line.includes('/')

/** Returns no line for a container that is not a member. */
export const formatMemberLines = memoized((leases: ContainerLeases): string[] => {
  const [{ workload }] = leases
  const declaration = workload && declarationOf(workload)
  if (!workload || !declaration?.networks.length) return []
  const isHidden = declaration.isBalanced && workload.state !== undefined
  const words = spanningNetworksOf(declaration).flatMap(
    ({ name: network, aliases, isInternal }) => [
      ...(isInternal ? [internalWord(network)] : []),
      ...(isHidden ? [] : aliases)
        .concat(namesOnAllNetworks(workload))
        .map((name) => nameWord({ network, name })),
    ],
  )
  const addresses = leases.map(({ address }) => address.text).join()
  return [[addresses, encodeWord(workload.project ?? ''), ...new Set(words)].join(' ')]
})

const namesOnAllNetworks = (workload: Workload): string[] =>
  [workload.name, workload.shortId, declarationOf(workload)?.hostname].flatMap((name) => name ?? [])
