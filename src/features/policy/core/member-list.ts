/**
 * One node's containers by project and name, as its record carries them:
 *
 *     projects 172.16.8.2 fd00::a
 *     @shop 0,1 0,1
 *     db.shop 1 1
 *
 * The first line has the lowest address in use of each subnet. Every other line has a column for each of those, with
 * the distances from it in hex.
 */

import type { Lease } from '../../../core/addresses/lease.ts'
import { type Address, address, parseAddress } from '../../../core/ip/address.ts'

/** One per family, and four lost subnets. */
const basesMax = 6

export const projectWord = (project: string): string => `@${project}`

/** `leases`: in ascending order. The lines that matter most come first: projects, then services, then containers. */
export function memberLines(leases: readonly Lease[]): string[] {
  const named = leases.filter(({ naming }) => naming)
  const subnets = [...Map.groupBy(named, ({ subnet }) => subnet.text).values()].slice(0, basesMax)
  const bases = subnets.flatMap(([first]) => first?.address ?? [])
  const columnsByWord = new Map<string, string[][]>()
  for (const [at, base] of bases.entries()) {
    for (const { address: own, naming } of subnets[at] ?? []) {
      const { names = [], project = '' } = naming ?? {}
      for (const word of project === '' ? names : [projectWord(project), ...names]) {
        const columns = columnsByWord.get(word) ?? bases.map(() => [])
        columnsByWord.set(word, columns)
        columns[at]?.push((own.value - base.value).toString(16))
      }
    }
  }
  const lines = [...columnsByWord]
    .sort(([a], [b]) => rankOf(a) - rankOf(b))
    .map(([word, columns]) => [word, ...columns.map((each) => each.join())].join(' '))
  return [['projects', ...bases.map(({ text }) => text)].join(' '), ...lines]
}

const rankOf = (word: string): number => (word.startsWith('@') ? 0 : word.includes('.') ? 1 : 2)

/** An entry is undefined where the line has no address. */
export const basesOf = (list: string): (Address | undefined)[] =>
  (list.split('\n', 1)[0] ?? '')
    .split(' ', basesMax + 1)
    .slice(1)
    .map(parseAddress)

/** Yields the wanted words with their addresses. Skips what it does not understand, which later versions may add. */
export function* membersIn(
  list: string,
  isWanted: (word: string) => boolean,
): Generator<readonly [word: string, addresses: Address[]]> {
  const bases = basesOf(list)
  for (const line of list.split('\n').slice(1)) {
    const word = line.slice(0, line.indexOf(' '))
    if (!isWanted(word)) continue
    const columns = line.split(' ', basesMax + 1).slice(1)
    yield [word, columns.flatMap((column, at) => addressesIn(column, bases[at]))]
  }
}

function addressesIn(column: string, base: Address | undefined): Address[] {
  if (!base) return []
  const end = 1n << (base.family === 4 ? 32n : 128n)
  return column.split(',').flatMap((distance) => {
    const value = /^[0-9a-f]{1,32}$/.test(distance) ? base.value + BigInt(`0x${distance}`) : end
    return value < end ? address(base.family, value) : []
  })
}
