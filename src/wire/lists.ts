/** Hashes the pages of lists, and converts pages and their messages to plain values and back. */

import { hash } from 'node:crypto'
import {
  bytesOf,
  type HashText,
  linesOf,
  listLimits,
  type Page,
  type PagedList,
} from '../core/lists/pages.ts'
import { type NodeId, recordLimits } from '../core/records/record.ts'
import type { ListMessage } from '../core/sync-message.ts'
import { bounded, fail, flag, list, natural, row, text } from './shape.ts'

/**
 * The first 128 bits of SHA-256. The buffer is truncated before encoding, because a sliced string would keep the full
 * string in memory.
 */
export const hashText: HashText = (written) =>
  hash('sha256', written, 'buffer').toString('base64url', 0, 16)

export function packedListMessage(message: ListMessage): unknown[] {
  if (message.type === 'pages') return [message.type, message.id, message.lists, message.isCut]
  const lists = message.lists.map(({ node, name, hashes }) => [node, name, hashes])
  return [message.type, message.id, lists]
}

/** Throws on malformed input. */
export function listMessageFrom(
  type: ListMessage['type'],
  [, packedId, packedLists, isCut]: readonly unknown[],
): ListMessage {
  const id = natural(packedId, 'the id of a request')
  if (type === 'pages') {
    const lists = list(packedLists, listLimits.wants, 'lists', (pages) =>
      list(pages, listLimits.pages, 'pages', pageFrom),
    )
    return { type, id, lists, isCut: flag(isCut, 'isCut') }
  }
  const lists = list(packedLists, listLimits.wants, 'lists', (each) => {
    const [node, name, hashes] = row(each, 16, 'a wanted list')
    return {
      node: text(node, 64, 'a node') as NodeId,
      name: nameFrom(name),
      hashes: hashesFrom(hashes),
    }
  })
  return { type, id, lists }
}

/** Encodes a list for storage. The page hashes are included, so that they need not be recomputed at start-up. */
export const packedList = ([name, { root, hashes, pages }]: readonly [string, PagedList]) => [
  name,
  root,
  hashes,
  pages,
]

/** Throws on malformed input. */
export function listFrom(value: unknown): [name: string, list: PagedList] {
  const [name, root, packedHashes, packedPages] = row(value, 16, 'a list')
  const hashes = hashesFrom(packedHashes)
  const pages = list(packedPages, listLimits.pages, 'pages', (page) =>
    text(page, listLimits.pageBytes, 'a page'),
  )
  if (pages.length + hashes.length < 2 * listLimits.pages) return fail('a list lacks pages')
  const size = pages.reduce((sum, { length }) => sum + length, 0)
  return [nameFrom(name), { root: text(root, 64, 'a root'), hashes, pages, size }]
}

const nameFrom = (value: unknown): string =>
  text(value, recordLimits.nameLength, 'the name of a list')

const hashesFrom = (value: unknown): string[] =>
  list(value, listLimits.pages, 'hashes', (each) => text(each, 64, 'a hash'))

function pageFrom(value: unknown): Page {
  const [index, packed] = row(value, 2, 'a page')
  const lines = text(packed, listLimits.pageBytes, 'a page')
  if (bytesOf(lines) > listLimits.pageBytes || linesOf(lines).length > listLimits.pageLines)
    return fail('a page is too long')
  return [bounded(index, listLimits.pages - 1, 'the index of a page'), lines]
}
