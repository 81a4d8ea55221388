/**
 * A list of lines, split into pages so that a change costs the same however long the list is.
 *
 * A line's first word is its key, and the hash of the key selects its page. The list's root hash is computed from the
 * hashes of all pages. Two lists with the same lines therefore have the same root, however they were built. Signing
 * the root authenticates every line.
 */

import { fnv1aWithFinalizer } from '../text/fnv1a.ts'

/** A cryptographic hash. */
export type StringHasher = (text: string) => string

export const containerListLimits = {
  lists: 8,
  pages: 64,
  pageBytes: 32_768,
  pageLines: 256,
  /** A node's record carries the recent changes to each of its container lists. This limits their size per list. */
  changeBytes: 16_384,
  /** How many container lists one request may ask for. This keeps the request within the message size limit. */
  listsPerRequest: 24,
} as const

export interface PagedList {
  /** The hash of the whole list, computed from the page hashes in `hashes`. An empty string for an empty list. */
  readonly root: string
  /** The lines of each page, sorted and joined by line feeds. */
  readonly pages: readonly string[]
  /** The hash of each entry in `pages`, or an empty string if that page has no lines. */
  readonly hashes: readonly string[]
  /** The number of characters in all pages. */
  readonly size: number
}

export type ContainerListPage = readonly [index: number, text: string]

export interface LineDiff {
  /** Lines to add. Each replaces any existing line with the same key. */
  readonly added: readonly string[]
  /** Lines to remove, given in full or by key. */
  readonly removed: readonly string[]
}

const emptyPages: readonly string[] = Array.from({ length: containerListLimits.pages }, () => '')

export const emptyPagedList: PagedList = {
  root: '',
  pages: emptyPages,
  hashes: emptyPages,
  size: 0,
}

export function keyOfLine(line: string): string {
  const end = line.indexOf(' ')
  return end < 0 ? line : line.slice(0, end)
}

export const splitPageIntoLines = (text: string): string[] => (text === '' ? [] : text.split('\n'))

export const allLinesOfList = ({ pages }: PagedList): string[] => pages.flatMap(splitPageIntoLines)

/**
 * Returns a copy of `list` with new text for the pages (chunks of lines) in `replaced`. Returns `list` itself if
 * nothing changes.
 */
export function replacePages(
  list: PagedList,
  replaced: Iterable<ContainerListPage>,
  hash: StringHasher,
): PagedList {
  const pages = [...list.pages]
  const hashes = [...list.hashes]
  let { size } = list
  let isChanged = false
  for (const [index, text] of replaced) {
    const old = pages[index]
    if (old === undefined || old === text) continue
    isChanged = true
    size += text.length - old.length
    pages[index] = text
    hashes[index] = text === '' ? '' : hash(text)
  }
  if (!isChanged) return list
  return size === 0 ? emptyPagedList : { root: hash(hashes.join()), pages, hashes, size }
}

/** Applies a change to a list. If a page overflows, its last lines are dropped. */
export function applyLineDiff(list: PagedList, change: LineDiff, hash: StringHasher): PagedList {
  const touched = new Map<number, Map<string, string>>()
  const pageFor = (key: string): Map<string, string> => {
    const index = pageIndexOf(key)
    const lines = touched.get(index) ?? indexLinesByKey(splitPageIntoLines(list.pages[index] ?? ''))
    touched.set(index, lines)
    return lines
  }
  for (const key of change.removed.map(keyOfLine)) pageFor(key).delete(key)
  for (const line of change.added) pageFor(keyOfLine(line)).set(keyOfLine(line), line)
  const pages = [...touched].map(
    ([index, lines]): ContainerListPage => [index, pageText(lines.values())],
  )
  return replacePages(list, pages, hash)
}

/** Replaces all lines. Only the pages that differ are hashed again. */
export function replaceAllLinesOfList(
  list: PagedList,
  lines: readonly string[],
  hash: StringHasher,
): PagedList {
  const byPage = Map.groupBy(indexLinesByKey(lines), ([key]) => pageIndexOf(key))
  const pages = emptyPages.map(
    (_, index): ContainerListPage => [
      index,
      pageText(byPage.get(index)?.map(([, line]) => line) ?? []),
    ],
  )
  return replacePages(list, pages, hash)
}

/** Compares two versions of a list, and returns the indexes of the pages (chunks) that differ. */
export function changedPageIndexes(before: PagedList, after: PagedList): number[] {
  const indexes: number[] = []
  for (const [index, hash] of after.hashes.entries())
    if (hash !== before.hashes[index]) indexes.push(index)
  return indexes
}

/** Returns the total size, in characters, of the pages (chunks) that differ between two versions of a list. */
export const sizeOfChangedPages = (before: PagedList, after: PagedList): number =>
  changedPageIndexes(before, after).reduce(
    (sum, index) =>
      sum + Math.max(before.pages[index]?.length ?? 0, after.pages[index]?.length ?? 0),
    0,
  )

/**
 * Returns the lines that differ. For a replaced line, the old version is in `removed` and the new version in `added`.
 */
export function diffPagedLists(before: PagedList, after: PagedList): LineDiff {
  const added: string[] = []
  const removed: string[] = []
  for (const index of changedPageIndexes(before, after)) {
    const old = new Set(splitPageIntoLines(before.pages[index] ?? ''))
    for (const line of new Set(splitPageIntoLines(after.pages[index] ?? '')))
      if (!old.delete(line)) added.push(line)
    removed.push(...old)
  }
  return { added, removed }
}

/** Returns as many of the first lines as fit into `bytesMax`, with a line feed between them. */
export function firstLinesWithinByteLimit(
  lines: readonly string[],
  bytesMax: number,
): readonly string[] {
  let bytes = -1
  const end = lines.findIndex((line) => {
    bytes += utf8LengthUpperBound(line) + 1
    return bytes > bytesMax
  })
  return end < 0 ? lines : lines.slice(0, end)
}

/**
 * Returns an upper bound on the text's size in UTF-8 bytes. Each non-ASCII UTF-16 code unit counts as three bytes, the
 * most that it can take.
 */
export const utf8LengthUpperBound = (text: string): number =>
  text.length + 2 * text.replace(/\p{ASCII}+/gu, '').length

const pageIndexOf = (key: string): number => fnv1aWithFinalizer(key) % containerListLimits.pages

const indexLinesByKey = (lines: readonly string[]): Map<string, string> =>
  new Map(lines.map((line) => [keyOfLine(line), line]))

function pageText(lines: Iterable<string>): string {
  const sorted = [...lines].sort().slice(0, containerListLimits.pageLines)
  return firstLinesWithinByteLimit(sorted, containerListLimits.pageBytes).join('\n')
}
