/**
 * The format of the list in which each node publishes its containers' DNS names. It has one line per container, such as
 * `10.48.0.2,fd00::2 shop-db-1 db.shop`. Lookups search the raw strings, because parsed objects would take ten times
 * the memory.
 */

import { isDnsName, maxDnsNameLength } from '../../../core/addresses/dns-names.ts'
import type { Lease } from '../../../core/addresses/lease.ts'
import type { Address } from '../../../core/ip/address.ts'
import { parseAddressFast } from '../../../core/ip/fast-parser.ts'
import { memoized } from '../../../core/step/memoized.ts'

export const dnsNameListName = 'names'

export interface ContainerWithDnsNames {
  readonly addresses: readonly Address[]
  readonly names: readonly string[]
}

/**
 * Limits on the addresses and names read from one line, and on the domain suffixes indexed per name. They keep a
 * malicious node from publishing a list that is expensive to process.
 */
const maxEntriesPerLine = 16
const maxSuffixesPerName = 4

/**
 * Formats one container's lines in this node's published list of DNS names. Each line has comma-separated addresses,
 * followed by their names.
 */
export const formatDnsNameLines = memoized((leases: readonly Lease[]): string[] => {
  const named = leases.filter(({ naming }) => naming)
  return [...Map.groupBy(named, ({ naming }) => naming?.names.join(' '))].map(
    ([names, all]) => `${all.map(({ address }) => address.text).join()} ${names}`,
  )
})

/**
 * Returns the search keys for a chunk of DNS names: each name and its suffixes, such as `.shop` for `db.shop`. The
 * names are not validated.
 */
export function extractNamesAndSuffixes(page: string): string[] {
  const words: string[] = []
  for (const line of page.split('\n')) {
    for (const name of line.split(' ', maxEntriesPerLine + 1).slice(1)) {
      if (name.length <= maxDnsNameLength) words.push(name, ...suffixesOf(name))
    }
  }
  return words
}

/** Returns the index key that finds all subdomains of `parent`, such as `.shop` for `shop`. */
export const searchKeyForSubdomains = (parent: string): string =>
  suffixesOf(`.${parent}`).at(-1) ?? ''

/** Returns a name's suffixes, shortest first, each with its leading dot. */
function suffixesOf(name: string): string[] {
  const suffixes: string[] = []
  for (let at = name.length - 1; at >= 0 && suffixes.length < maxSuffixesPerName; at -= 1)
    if (name[at] === '.') suffixes.push(name.slice(at))
  return suffixes
}

/**
 * Returns the lines that contain `word` as a name or an address. A suffix such as `.shop` finds all names under `shop`.
 */
export function linesContainingWord(list: string, word: string): string[] {
  const lines: string[] = []
  for (let at = list.indexOf(word); at >= 0; at = list.indexOf(word, at + 1)) {
    const isStart = word.startsWith('.') || isSeparator(list[at - 1])
    if (!isStart || !isSeparator(list[at + word.length])) continue
    const start = list.lastIndexOf('\n', at) + 1
    const end = list.indexOf('\n', at)
    at = end < 0 ? list.length : end
    lines.push(list.slice(start, at))
  }
  return lines
}

const isSeparator = (character = ' '): boolean => ' ,\n'.includes(character)

/**
 * Parses one line of a node's published name list: a container's addresses, followed by its DNS names. Ignores
 * unrecognized words, which later versions may add.
 */
export const parseDnsNameLine = (line: string): ContainerWithDnsNames => ({
  addresses: addressesInLine(line),
  names: line
    .split(' ', maxEntriesPerLine + 1)
    .slice(1)
    .filter(isDnsName),
})

// The next two functions run on every DNS lookup. They avoid `split`, which would take most of the lookup's time.

export function addressesInLine(line: string): Address[] {
  const end = indexOfOrEnd(line, ' ', 0)
  const addresses: Address[] = []
  for (let at = 0, count = 0; at < end && count < maxEntriesPerLine; count += 1) {
    const until = Math.min(end, indexOfOrEnd(line, ',', at))
    const address = parseAddressFast(line.slice(at, until))
    if (address) addresses.push(address)
    at = until + 1
  }
  return addresses
}

export function lineContainsDnsName(line: string, name: string): boolean {
  let at = indexOfOrEnd(line, ' ', 0) + 1
  for (let count = 0; at < line.length && count < maxEntriesPerLine; count += 1) {
    const until = indexOfOrEnd(line, ' ', at)
    if (until - at === name.length && line.indexOf(name, at) === at) return true
    at = until + 1
  }
  return false
}

function indexOfOrEnd(line: string, separator: string, from: number): number {
  const at = line.indexOf(separator, from)
  return at < 0 ? line.length : at
}
