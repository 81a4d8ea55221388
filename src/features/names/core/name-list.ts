/**
 * The names of one node as its record carries them: a line per container, such as `10.48.0.2,fd00::2 shop-db-1 db.shop`.
 * The text is searched as it is, because objects for 100,000 names would take ten times the memory.
 */

import { containerKey, type Lease } from '../../../core/addresses/lease.ts'
import { isName, nameLengthMax } from '../../../core/addresses/naming.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import type { Extension } from '../../../core/records/record.ts'

export const namesField: Extension = { name: 'names', bytesMax: 12_288 }

export interface NamedContainer {
  readonly addresses: readonly Address[]
  readonly names: readonly string[]
}

/** Limits what a forged line can cost. */
const wordsMax = 16

/** The oldest container comes first, so that a new one never pushes another out of the record. */
export function linesOf(leases: readonly Lease[]): string[] {
  const named = leases.filter(({ naming }) => naming).sort((a, b) => a.sinceMs - b.sinceMs)
  const containers = Map.groupBy(named, (lease) => `${containerKey(lease)} ${lease.naming?.names}`)
  return [...containers.values()].map((all) =>
    [all.map(({ address }) => address.text).join(), ...(all[0]?.naming?.names ?? [])].join(' '),
  )
}

/** Returns the names and their parents, such as `shop` for `db.shop`. May include words that are no names. */
export const wordsIn = (list: string): string[] =>
  (list.match(/(?<= )\S+/g) ?? []).flatMap((name) => [name, ...parentsOf(name)])

function parentsOf(name: string): string[] {
  const parents: string[] = []
  if (name.length > nameLengthMax) return parents
  for (let at = name.indexOf('.'); at >= 0; at = name.indexOf('.', at + 1))
    parents.push(name.slice(at + 1))
  return parents
}

/** Returns the lines that have this name, or the address with this text. `.shop` finds the names below `shop`. */
export function linesWith(list: string, word: string): string[] {
  const lines: string[] = []
  for (let at = list.indexOf(word); at >= 0; at = list.indexOf(word, at + 1)) {
    const isStart = word.startsWith('.') || isBorder(list[at - 1])
    if (!isStart || !isBorder(list[at + word.length])) continue
    const start = list.lastIndexOf('\n', at) + 1
    const end = list.indexOf('\n', at)
    at = end < 0 ? list.length : end
    lines.push(list.slice(start, at))
  }
  return lines
}

const isBorder = (character = ' '): boolean => ' ,\n'.includes(character)

/** Skips what it does not understand, which later versions may add. */
export const containerOn = (line: string): NamedContainer => ({
  addresses: addressesOn(line),
  names: line
    .split(' ', wordsMax + 1)
    .slice(1)
    .filter(isName),
})

// Every lookup runs the next two, so they avoid `split`, which takes longer than all the rest.

export function addressesOn(line: string): Address[] {
  const end = endOf(line, ' ', 0)
  const addresses: Address[] = []
  for (let at = 0, count = 0; at < end && count < wordsMax; count += 1) {
    const until = Math.min(end, endOf(line, ',', at))
    const address = parseAddress(line.slice(at, until))
    if (address) addresses.push(address)
    at = until + 1
  }
  return addresses
}

export function hasName(line: string, name: string): boolean {
  let at = endOf(line, ' ', 0) + 1
  for (let count = 0; at < line.length && count < wordsMax; count += 1) {
    const until = endOf(line, ' ', at)
    if (until - at === name.length && line.indexOf(name, at) === at) return true
    at = until + 1
  }
  return false
}

function endOf(line: string, separator: string, from: number): number {
  const at = line.indexOf(separator, from)
  return at < 0 ? line.length : at
}
