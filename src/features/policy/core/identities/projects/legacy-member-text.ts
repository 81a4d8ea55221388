/**
 * The legacy encoding of which containers belong to which project, as used by agents before 0.3.0. For example:
 *
 *     workloads 172.16.8.2 fd00::a
 *     =@Shop 1 1
 *     @shop 0,1 0,1
 *     db.shop 0 0
 *
 * The header has one column for each subnet, with the lowest address in use. Each row has a name, and its containers'
 * addresses as hex offsets from the header. Here, `db.shop` has 172.16.8.2 and fd00::a.
 *
 * `@` marks a project, and `=` marks a name in its original spelling rather than its DNS spelling. If the header says
 * `projects` instead of `workloads`, the agent is too old to publish original spellings.
 */

import {
  type Address,
  address,
  compareAddresses,
  parseAddress,
} from '../../../../../core/ip/address.ts'
import type { Prefix } from '../../../../../core/ip/prefix.ts'
import type { ContainerListDefinition } from '../../../../../core/lists/list-definition.ts'
import { firstLinesWithinByteLimit } from '../../../../../core/lists/pages.ts'
import { legacyMembersField } from '../../fields.ts'
import { legacyNameMarker } from './member-list.ts'

/**
 * The maximum number of base addresses in the legacy encoding, one per subnet. Six covers an IPv4 subnet, an IPv6
 * subnet and four former subnets.
 */
const maxBaseAddresses = 6
/**
 * The maximum length of a project or container name in a list that a node publishes. The limit bounds the work that a
 * malicious list can cause. No legitimate name exceeds it.
 */
const maxNameLength = 2_048

type LegacyLine = readonly [word: string, addresses: readonly Address[]]

export const defineMemberList = (
  subnetOf: (address: Address) => Prefix | undefined,
): ContainerListDefinition => ({
  ...legacyMembersField,
  toLegacyString(lines) {
    const all = formatLegacyLines(lines, subnetOf)
    const fitting = firstLinesWithinByteLimit(all, legacyMembersField.bytesMax)
    return { text: fitting.join('\n'), omittedCount: all.length - fitting.length }
  },
  fromLegacyString(text) {
    const wordsByAddress = new Map<string, string[]>()
    for (const [word, addresses] of parseMembersFromLegacyText(
      text,
      ({ length }) => length <= maxNameLength,
    )) {
      for (const each of addresses) {
        const words =
          wordsByAddress.get(each.text) ?? (usesCurrentMemberFormat(text) ? [] : [legacyNameMarker])
        wordsByAddress.set(each.text, words)
        words.push(word)
      }
    }
    return [...wordsByAddress].map(([text, words]) => [text, ...words].join(' '))
  },
})

/**
 * False for the oldest format, which starts with the word `projects`. That format loses the original spelling of
 * project names.
 */
export const usesCurrentMemberFormat = (text: string): boolean => !text.startsWith('projects')

/**
 * Parses a node's list of project members in the legacy text format. After the header, each line holds a project or
 * container name, followed by its addresses. Returns the lines whose name passes `isWanted`. Skips malformed
 * addresses.
 */
export function parseMembersFromLegacyText(
  text: string,
  isWanted: (word: string) => boolean,
): LegacyLine[] {
  const [first = '', ...rest] = text.split('\n')
  const bases = first
    .split(' ', maxBaseAddresses + 1)
    .slice(1)
    .map(parseAddress)
  return rest.flatMap((line): LegacyLine[] => {
    const [word = '', ...columns] = line.split(' ', maxBaseAddresses + 1)
    if (!isWanted(word)) return []
    return [[word, columns.flatMap((column, at) => parseOffsetColumn(column, bases[at]))]]
  })
}

/**
 * Converts the list of a node's containers and their projects to the format that older agents read. The result may be
 * truncated, so the most important lines come first: projects, then services, then containers.
 */
function formatLegacyLines(
  lines: readonly string[],
  subnetOf: (address: Address) => Prefix | undefined,
): string[] {
  const members = lines
    .flatMap((line) => {
      const [addresses = '', ...words] = line.split(' ')
      const parsed = addresses.split(',').flatMap((text) => parseAddress(text) ?? [])
      return parsed.map((each) => ({ address: each, words }))
    })
    .sort((a, b) => compareAddresses(a.address, b.address))
  const bySubnet = Map.groupBy(members, (each) => subnetOf(each.address)?.text)
  const subnets = [...bySubnet.values()].slice(0, maxBaseAddresses)
  const bases = subnets.flatMap(([first]) => first?.address ?? [])
  const columnsByWord = new Map<string, string[][]>()
  for (const [at, base] of bases.entries()) {
    for (const member of subnets[at] ?? []) {
      for (const word of member.words) {
        const columns = columnsByWord.get(word) ?? bases.map(() => [])
        columnsByWord.set(word, columns)
        columns[at]?.push((member.address.value - base.value).toString(16))
      }
    }
  }
  const ofWords = [...columnsByWord]
    .sort(([a], [b]) => rankOf(a) - rankOf(b))
    .map(([word, columns]) => [word, ...columns.map((each) => each.join())].join(' '))
  return [['workloads', ...bases.map(({ text }) => text)].join(' '), ...ofWords]
}

/**
 * Returns the sort rank of a project or container name. An exact spelling (marked with `=`) sorts before the less
 * precise DNS spelling, so that a truncated list keeps the exact spelling.
 */
function rankOf(word: string): number {
  const isExact = word.startsWith('=')
  const rest = isExact ? word.slice(1) : word
  if (rest.startsWith('@')) return isExact ? 0 : 1
  return isExact ? 2 : rest.includes('.') ? 3 : 4
}

function parseOffsetColumn(column: string, base: Address | undefined): Address[] {
  if (!base) return []
  const end = 1n << (base.family === 4 ? 32n : 128n)
  return column.split(',').flatMap((offset) => {
    const value = /^[0-9a-f]{1,32}$/.test(offset) ? base.value + BigInt(`0x${offset}`) : end
    return value < end ? address(base.family, value) : []
  })
}
