/**
 * Encodes and decodes the lists that nodes publish, such as their container lists. Each list is split into chunks
 * ("pages"), which are hashed and transferred separately.
 */

import { hash } from 'node:crypto'
import {
  type ContainerListPage,
  containerListLimits,
  type PagedList,
  type StringHasher,
  splitPageIntoLines,
  utf8LengthUpperBound,
} from '../core/lists/pages.ts'
import { type NodeId, recordLimits } from '../core/records/record.ts'
import type { ListSyncMessage } from '../core/vocabulary/sync-message.ts'
import {
  expectBoolean,
  expectIntegerAtMost,
  expectList,
  expectNonNegativeInteger,
  expectString,
  expectTuple,
  throwMalformed,
} from './shape.ts'

/**
 * The first 128 bits of SHA-256. The buffer is truncated before encoding, because a sliced string would keep the full
 * string in memory.
 */
export const truncatedSha256: StringHasher = (text) =>
  hash('sha256', text, 'buffer').toString('base64url', 0, 16)

export function packListSyncMessage(message: ListSyncMessage): unknown[] {
  if (message.type === 'pages') return [message.type, message.id, message.lists, message.isCut]
  const lists = message.lists.map(({ node, name, hashes }) => [node, name, hashes])
  return [message.type, message.id, lists]
}

/** Decodes a request for pages (chunks) of container lists, or the reply to one. Throws on malformed input. */
export function decodeListSyncMessage(
  type: ListSyncMessage['type'],
  [, packedId, packedLists, isCut]: readonly unknown[],
): ListSyncMessage {
  const id = expectNonNegativeInteger(packedId, 'the id of a request')
  if (type === 'pages') {
    const lists = expectList(packedLists, containerListLimits.listsPerRequest, 'lists', (pages) =>
      expectList(pages, containerListLimits.pages, 'pages', decodePage),
    )
    return { type, id, lists, isCut: expectBoolean(isCut, 'isCut') }
  }
  const lists = expectList(packedLists, containerListLimits.listsPerRequest, 'lists', (each) => {
    const [node, name, hashes] = expectTuple(each, 16, 'a wanted list')
    return {
      node: expectString(node, 64, 'a node') as NodeId,
      name: decodeListName(name),
      hashes: decodeHashes(hashes),
    }
  })
  return { type, id, lists }
}

/**
 * Encodes a node's published list for storage. The hash of each chunk ("page") is included, so that it need not be
 * recomputed at start-up.
 */
export const packPagedList = ([name, { root, hashes, pages }]: readonly [string, PagedList]) => [
  name,
  root,
  hashes,
  pages,
]

/** Decodes a container list's name, pages and hashes. Throws on malformed input. */
export function decodePagedList(value: unknown): [name: string, list: PagedList] {
  const [name, root, packedHashes, packedPages] = expectTuple(value, 16, 'a list')
  const hashes = decodeHashes(packedHashes)
  const pages = expectList(packedPages, containerListLimits.pages, 'pages', (page) =>
    expectString(page, containerListLimits.pageBytes, 'a page'),
  )
  if (pages.length + hashes.length < 2 * containerListLimits.pages)
    return throwMalformed('a list lacks pages')
  const size = pages.reduce((sum, { length }) => sum + length, 0)
  return [decodeListName(name), { root: expectString(root, 64, 'a root'), hashes, pages, size }]
}

const decodeListName = (value: unknown): string =>
  expectString(value, recordLimits.nameLength, 'the name of a list')

const decodeHashes = (value: unknown): string[] =>
  expectList(value, containerListLimits.pages, 'hashes', (each) => expectString(each, 64, 'a hash'))

function decodePage(value: unknown): ContainerListPage {
  const [index, packed] = expectTuple(value, 2, 'a page')
  const lines = expectString(packed, containerListLimits.pageBytes, 'a page')
  if (
    utf8LengthUpperBound(lines) > containerListLimits.pageBytes ||
    splitPageIntoLines(lines).length > containerListLimits.pageLines
  )
    return throwMalformed('a page is too long')
  return [expectIntegerAtMost(index, containerListLimits.pages - 1, 'the index of a page'), lines]
}
