/**
 * The format of a node's member list, which gives each container's project and names. Each container has one line, with
 * its addresses followed by words:
 *
 *     172.16.8.2,fd00::a =@Shop @shop db.shop
 *
 * A plain word is `@PROJECT` or a name, in its DNS spelling. Where the exact spelling differs, it is added with a
 * leading `=`. An exact project overrides the plain project, and exact names override all plain names.
 */

import type { Lease } from '../../../core/addresses/lease.ts'
import { isDnsName } from '../../../core/addresses/naming.ts'
import { memoized } from '../../../core/step/memoized.ts'
import { labelSpellingOf, nameTokens, projectToken } from './member-tokens.ts'

/** The first word on a line whose agent publishes only DNS spellings. */
export const inexactSpellingMarker = '~'

export interface ProjectMember {
  /** The addresses, left unparsed because most lines are never needed. */
  readonly addresses: readonly string[]
  /** False if the line has only DNS spellings, which several projects may share. */
  readonly isExact: boolean
  /** The container's project and names in their most exact known spelling, without the `=`. */
  readonly words: readonly string[]
  /** The words that are spelled as in DNS. */
  readonly plain: readonly string[]
}

/** Formats the lines for one container, given its leases. */
export const formatMemberLines = memoized((leases: readonly Lease[]): string[] => {
  const named = leases.filter(({ naming, workload }) => naming ?? workload?.name)
  return [...Map.groupBy(named, (lease) => memberTokensOf(lease).join(' '))].map(
    ([words, all]) => `${all.map(({ address }) => address.text).join()} ${words}`,
  )
})

export function parseMemberLine(line: string): ProjectMember {
  const [addresses = '', ...all] = line.split(' ')
  const plain = all.filter((word) => !word.startsWith('=') && word !== inexactSpellingMarker)
  const exact = all.flatMap((word) => (word.startsWith('=') ? word.slice(1) : []))
  const isReplaced = (word: string) =>
    exact.some((each) => isProjectToken(each) === isProjectToken(word))
  return {
    addresses: addresses.split(','),
    isExact: all[0] !== inexactSpellingMarker,
    words: exact.length === 0 ? plain : [...exact, ...plain.filter((word) => !isReplaced(word))],
    plain,
  }
}

export const isProjectToken = (word: string): boolean => word.startsWith('@')

/**
 * The index key of a project. Inexact lines use separate keys, because a DNS spelling does not identify the exact
 * project.
 */
export const projectIndexKey = (
  word: string,
  { isExact }: Pick<ProjectMember, 'isExact'>,
): string => (isExact ? word : `${inexactSpellingMarker}${word}`)

/** The case-insensitive index key by which a label finds a name or a project. */
export const nameIndexKey = (word: string): string => labelSpellingOf(word).toLowerCase()

/** Returns all keys of the members on a page. */
export function memberKeysIn(page: string): string[] {
  const keys: string[] = []
  for (const line of page.split('\n')) {
    const [, ...words] = line.split(' ')
    const isExact = words[0] !== inexactSpellingMarker
    for (const each of words) {
      const word = each.startsWith('=') ? each.slice(1) : each
      if (isProjectToken(word)) keys.push(projectIndexKey(word, { isExact }))
      keys.push(nameIndexKey(word))
    }
  }
  return keys
}

/** The container's project word in DNS spelling, as agents without exact spellings know it. */
export const dnsProjectToken = ({ naming }: Lease): string | undefined =>
  naming?.project ? `@${naming.project}` : undefined

export const memberTokensOf = memoized((lease: Lease): readonly string[] => [
  ...projectWords(lease),
  ...namesOf(lease),
])

function projectWords(lease: Lease): string[] {
  const exact = projectToken(lease.workload ?? {})
  const plain = dnsProjectToken(lease)
  return [...(exact && exact !== plain ? [`=${exact}`] : []), ...(plain ? [plain] : [])]
}

/** Returns a lease's name words. A lease without a workload was allocated manually, and has only DNS names. */
function namesOf({ workload, naming }: Lease): readonly string[] {
  const plain = naming?.names ?? []
  const exact = workload?.name ? nameTokens(workload) : plain
  if (exact.every(isDnsName) && plain.every((name) => exact.includes(name))) return exact
  // Emit a bare `=` if there are no exact names, so that the plain names are still overridden.
  return [...(exact.length > 0 ? exact : ['']).map((name) => `=${name}`), ...plain]
}
