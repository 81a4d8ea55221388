/**
 * One node's containers by project and name, as its record carries them:
 *
 *     workloads 172.16.8.2 fd00::a
 *     =@Shop 1 1
 *     @shop 0,1 0,1
 *     db.shop 0 0
 *
 * The first line has the lowest address in use of each subnet. Every other line has a column for each of those, with
 * the distances from it in hex.
 *
 * One build of 0.2.0 reads and writes only DNS names, and begins its list with `projects`. Most exact words are their
 * own DNS names. The others follow a `=`, and replace the project or the names that plain lines give their addresses.
 */

import type { Lease } from '../../../core/addresses/lease.ts'
import { isName } from '../../../core/addresses/naming.ts'
import { type Address, address, parseAddress } from '../../../core/ip/address.ts'
import { nameWords, projectWord } from './member-words.ts'

/** One per family, and four lost subnets. */
const basesMax = 6

export type Line = readonly [word: string, addresses: readonly Address[]]

/** `leases`: in ascending order. The lines that matter most come first: projects, then services, then containers. */
export function memberLines(leases: readonly Lease[]): string[] {
  const named = leases.filter(({ naming, workload }) => naming ?? workload?.name)
  const subnets = [...Map.groupBy(named, ({ subnet }) => subnet.text).values()].slice(0, basesMax)
  const bases = subnets.flatMap(([first]) => first?.address ?? [])
  const columnsByWord = new Map<string, string[][]>()
  for (const [at, base] of bases.entries()) {
    for (const lease of subnets[at] ?? []) {
      for (const word of wordsOf(lease)) {
        const columns = columnsByWord.get(word) ?? bases.map(() => [])
        columnsByWord.set(word, columns)
        columns[at]?.push((lease.address.value - base.value).toString(16))
      }
    }
  }
  const lines = [...columnsByWord]
    .sort(([a], [b]) => rankOf(a) - rankOf(b))
    .map(([word, columns]) => [word, ...columns.map((each) => each.join())].join(' '))
  return [['workloads', ...bases.map(({ text }) => text)].join(' '), ...lines]
}

/** The container's project, as an agent knows it that reads only DNS names. */
export const dnsProjectWord = ({ naming }: Lease): string | undefined =>
  naming?.project ? `@${naming.project}` : undefined

const wordsByLease = new WeakMap<Lease, readonly string[]>()

export function wordsOf(lease: Lease): readonly string[] {
  const words = wordsByLease.get(lease) ?? [...projectWords(lease), ...namesOf(lease)]
  wordsByLease.set(lease, words)
  return words
}

function projectWords(lease: Lease): string[] {
  const [exact, plain] = [projectWord(lease.workload ?? {}), dnsProjectWord(lease)]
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

/** A plain line must not be published without the exact one that corrects it. */
function rankOf(word: string): number {
  const isExact = word.startsWith('=')
  const rest = isExact ? word.slice(1) : word
  if (rest.startsWith('@')) return isExact ? 0 : 1
  return isExact ? 2 : rest.includes('.') ? 3 : 4
}

/** False for a list of DNS names, in which one word may stand for several projects. */
export const isExact = (list: string): boolean => !list.startsWith('projects')

/** An entry is undefined where the line has no address. */
export const basesOf = (list: string): (Address | undefined)[] =>
  (list.split('\n', 1)[0] ?? '')
    .split(' ', basesMax + 1)
    .slice(1)
    .map(parseAddress)

/** Returns the wanted words without their `=`, each with the addresses that really have it. */
export function membersIn(list: string, isWanted: (word: string) => boolean): Line[] {
  const lines = linesIn(list, (word) => isWanted(word.replace(/^=/, '')))
  if (lines.length === 0 || !list.includes('\n=')) return lines
  const corrected = (pattern: RegExp) =>
    new Set(
      linesIn(list, (word) => pattern.test(word)).flatMap(([, all]) => all.map(({ text }) => text)),
    )
  const [projects, names] = [corrected(/^=@/), corrected(/^=(?!@)/)]
  return lines.map(([word, addresses]): Line => {
    if (word.startsWith('=')) return [word.slice(1), addresses]
    const others = word.startsWith('@') ? projects : names
    return [word, addresses.filter(({ text }) => !others.has(text))]
  })
}

/** Returns the wanted lines as they stand. Skips what it does not understand, which later versions may add. */
export function linesIn(list: string, isWanted: (word: string) => boolean): Line[] {
  const bases = basesOf(list)
  const lines: Line[] = []
  for (const line of list.split('\n').slice(1)) {
    const word = line.slice(0, line.indexOf(' '))
    if (!isWanted(word)) continue
    const columns = line.split(' ', basesMax + 1).slice(1)
    lines.push([word, columns.flatMap((column, at) => addressesIn(column, bases[at]))])
  }
  return lines
}

function addressesIn(column: string, base: Address | undefined): Address[] {
  if (!base) return []
  const end = 1n << (base.family === 4 ? 32n : 128n)
  return column.split(',').flatMap((distance) => {
    const value = /^[0-9a-f]{1,32}$/.test(distance) ? base.value + BigInt(`0x${distance}`) : end
    return value < end ? address(base.family, value) : []
  })
}
