/**
 * One node's containers by project and name. Each has a line with its addresses and its words:
 *
 *     172.16.8.2,fd00::a =@Shop @shop db.shop
 *
 * A word is `@PROJECT` or a name, spelled as in DNS. Most exact words are their own DNS names. The others follow a `=`,
 * and replace the project or all the names that the plain words give.
 */

import type { Lease } from '../../../core/addresses/lease.ts'
import { isName } from '../../../core/addresses/naming.ts'
import { memoized } from '../../../core/step/memoized.ts'
import { nameWords, projectWord, spellingOf } from './member-words.ts'

/** The first word of a container whose agent knows only DNS names. */
export const inexactMark = '~'

export interface Member {
  /** Not yet parsed, because few lines are wanted. */
  readonly addresses: readonly string[]
  /** False if one word may stand for several projects. */
  readonly isExact: boolean
  /** Its project and names as exactly as they are known, without any `=`. */
  readonly words: readonly string[]
  /** The words that are spelled as in DNS. */
  readonly plain: readonly string[]
}

/** Expects the leases of one container. */
export const memberLines = memoized((leases: readonly Lease[]): string[] => {
  const named = leases.filter(({ naming, workload }) => naming ?? workload?.name)
  return [...Map.groupBy(named, (lease) => wordsOf(lease).join(' '))].map(
    ([words, all]) => `${all.map(({ address }) => address.text).join()} ${words}`,
  )
})

export function memberOn(line: string): Member {
  const [addresses = '', ...all] = line.split(' ')
  const plain = all.filter((word) => !word.startsWith('=') && word !== inexactMark)
  const exact = all.flatMap((word) => (word.startsWith('=') ? word.slice(1) : []))
  const isReplaced = (word: string) => exact.some((each) => isProject(each) === isProject(word))
  return {
    addresses: addresses.split(','),
    isExact: all[0] !== inexactMark,
    words: exact.length === 0 ? plain : [...exact, ...plain.filter((word) => !isReplaced(word))],
    plain,
  }
}

export const isProject = (word: string): boolean => word.startsWith('@')

/** The key under which a project is looked up. A DNS name does not prove the exact project, so it has other keys. */
export const projectKey = (word: string, { isExact }: Pick<Member, 'isExact'>): string =>
  isExact ? word : `${inexactMark}${word}`

/** The key under which a label finds a name or a project, in any letter case. */
export const nameKey = (word: string): string => spellingOf(word).toLowerCase()

/** Returns all keys of the members on a page. */
export function keysIn(page: string): string[] {
  const keys: string[] = []
  for (const line of page.split('\n')) {
    const [, ...words] = line.split(' ')
    const isExact = words[0] !== inexactMark
    for (const each of words) {
      const word = each.startsWith('=') ? each.slice(1) : each
      if (isProject(word)) keys.push(projectKey(word, { isExact }))
      keys.push(nameKey(word))
    }
  }
  return keys
}

/** The container's project, as an agent knows it that reads only DNS names. */
export const dnsProjectWord = ({ naming }: Lease): string | undefined =>
  naming?.project ? `@${naming.project}` : undefined

export const wordsOf = memoized((lease: Lease): readonly string[] => [
  ...projectWords(lease),
  ...namesOf(lease),
])

function projectWords(lease: Lease): string[] {
  const exact = projectWord(lease.workload ?? {})
  const plain = dnsProjectWord(lease)
  return [...(exact && exact !== plain ? [`=${exact}`] : []), ...(plain ? [plain] : [])]
}

/** A lease without a workload was made by hand, with a DNS name. */
function namesOf({ workload, naming }: Lease): readonly string[] {
  const plain = naming?.names ?? []
  const exact = workload?.name ? nameWords(workload) : plain
  if (exact.every(isName) && plain.every((name) => exact.includes(name))) return exact
  // Even a container without any exact name must disown its plain ones.
  return [...(exact.length > 0 ? exact : ['']).map((name) => `=${name}`), ...plain]
}
