/**
 * Converts the names and services that 0.2.0 has stored as texts inside records to lists. The texts of members and Pods
 * are left out, because the agent derives its own afresh, and admits nobody by another node's before that has answered.
 */

import { emptyPagedList, replaceAllLinesOfList, splitPageIntoLines } from '../core/lists/pages.ts'
import { isRecord, type NodeId, type SignedEntry } from '../core/records/record.ts'
import type { StoredContainerLists, StoredState } from '../core/vocabulary/effect.ts'
import type { Store } from '../ports/store.ts'
import { decodeEnvelope } from '../wire/body.ts'
import { truncatedSha256 } from '../wire/lists.ts'
import { unpack } from '../wire/packing.ts'
import { expectMap } from '../wire/shape.ts'

type StoredRecords = Omit<StoredState, 'leases'>

const linesByListName = {
  names: splitPageIntoLines,
  services: (text: string) => splitPageIntoLines(text).flatMap(splitServiceLine),
}

/** The node's own lists are on the disk before this resolves, because its first record overwrites the texts. */
export async function migrateListsInRecords(
  stored: StoredRecords,
  persistLists: Store['persistLists'],
): Promise<StoredRecords> {
  const converted = new Map<NodeId, StoredContainerLists>()
  const convert = (entry: SignedEntry): SignedEntry => {
    const lists = readTexts(entry)
    if (lists.length === 0 || !isRecord(entry)) return entry
    converted.set(entry.body.origin, { node: entry.body.origin, lists })
    const heads = lists.map(([name, { root }]) => ({ name, root, added: '', removed: '' }))
    return { ...entry, body: { ...entry.body, lists: heads } }
  }
  const own = { ...stored.own, entry: stored.own.entry && convert(stored.own.entry) }
  for (const lists of converted.values()) await persistLists(lists)
  const known = stored.known.map((each) => ({ ...each, entry: convert(each.entry) }))
  if (converted.size === 0) return stored
  const others = (stored.lists ?? []).filter(({ node }) => !converted.has(node))
  return { ...stored, own, known, lists: [...others, ...converted.values()] }
}

function readTexts(entry: SignedEntry): StoredContainerLists['lists'] {
  if (!isRecord(entry) || !entry.body.software.startsWith('0.2.')) return []
  const fields = expectMap(unpack(decodeEnvelope(entry.envelope).payload), 'the body')
  return Object.entries(linesByListName).flatMap(([name, linesOf]) => {
    const text = fields[name]
    if (typeof text !== 'string') return []
    return [[name, replaceAllLinesOfList(emptyPagedList, linesOf(text), truncatedSha256)] as const]
  })
}

/** The text has each container, `#NAME +ADDRESS...`, on its service's line. The list gives it a line of its own. */
function splitServiceLine(line: string): string[] {
  const [service = '', ...words] = line.split(' ')
  const others: string[] = []
  const containers: string[][] = []
  for (const word of words) {
    if (word.startsWith('#')) containers.push([word])
    else if (word.startsWith('+')) containers.at(-1)?.push(word)
    else others.push(word)
  }
  const keyOf = ([, first = '']: readonly string[]) => `${service},${first.slice(1).split(',')[0]}`
  return [[service, ...others], ...containers.map((each) => [keyOf(each), ...each])].map((each) =>
    each.join(' '),
  )
}
