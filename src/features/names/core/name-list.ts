/**
 * The format of the list in which each node publishes its containers' DNS names. It has one line per container, such as
 * `10.48.0.2,fd00::2 shop-db-1 db.shop`.
 */

import { isDnsName } from '../../../core/addresses/dns-names.ts'
import type { Lease } from '../../../core/addresses/lease.ts'
import type { Address } from '../../../core/ip/address.ts'
import { parseAddressFast } from '../../../core/ip/fast-parser.ts'
import { memoized } from '../../../core/step/memoized.ts'

export const dnsNameListName = 'names'

/** Keeps a malicious node from publishing a list that is expensive to process. */
const maxEntriesPerLine = 16

export const formatDnsNameLines = memoized((leases: readonly Lease[]): string[] => {
  const named = leases.filter(({ naming }) => naming)
  return [...Map.groupBy(named, ({ naming }) => naming?.names.join(' '))].map(
    ([names, all]) => `${all.map(({ address }) => address.text).join()} ${names}`,
  )
})

export const parseDnsNameLine = (line: string): { addresses: Address[]; names: string[] } => ({
  addresses: addressesInDnsNameLine(line),
  names: namesInDnsNameLine(line),
})

export const addressesInDnsNameLine = (line: string): Address[] =>
  (line.split(' ', 1)[0] ?? '')
    .split(',', maxEntriesPerLine)
    .flatMap((text) => parseAddressFast(text) ?? [])

/** Ignores unrecognized words, which later versions may add. */
export const namesInDnsNameLine = (line: string): string[] =>
  line
    .split(' ', maxEntriesPerLine + 1)
    .slice(1)
    .filter(isDnsName)

/** Adds the lines that have `word` as a name or an address. A suffix such as `.shop` finds all names under `shop`. */
export function linesContainingWord(list: string, word: string, lines: string[] = []): string[] {
  for (let at = word ? list.indexOf(word) : -1; at >= 0; at = list.indexOf(word, at + 1)) {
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
