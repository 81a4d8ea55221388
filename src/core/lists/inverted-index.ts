/**
 * Maps each word in the nodes' container lists to the pages (chunks of a list) in which it occurs. Callers search
 * those pages as plain strings, because parsing a million lines into objects would take ten times the memory.
 */

import type { NodeId } from '../records/record.ts'
import { fnv1a } from '../text/fnv1a.ts'
import { HashMultimap } from './hash-multimap.ts'
import { changedPageIndexes, containerListLimits, emptyPagedList, type PagedList } from './pages.ts'

/**
 * Identifies one page of indexed text. It packs a node number and a page number into one integer, which V8 stores
 * without allocating.
 */
export type PageId = number

export interface IndexedPage {
  readonly node: NodeId
  readonly text: string
}

export class InvertedIndex {
  readonly #wordsIn: (page: string) => readonly string[]
  readonly #slots = new Map<NodeId, number>()
  readonly #lists: ({ readonly node: NodeId; readonly list: PagedList } | undefined)[] = []
  readonly #freeSlots: number[] = []
  /**
   * Keyed by the word's hash rather than by the word. In V8 a substring references its parent string, so using words
   * as keys would keep outdated pages in memory.
   */
  readonly #pagesByHash = new HashMultimap()

  constructor(wordsIn: (page: string) => readonly string[]) {
    this.#wordsIn = wordsIn
  }

  get nodes(): Iterable<NodeId> {
    return this.#slots.keys()
  }

  listOf(node: NodeId): PagedList {
    return this.#lists[this.#slots.get(node) ?? -1]?.list ?? emptyPagedList
  }

  /**
   * Indexes a new version of a node's container list, and returns the ids of the pages (chunks) that changed. An empty
   * list removes the node from the index, and its page ids may then be reused for another node.
   */
  update(node: NodeId, after: PagedList): PageId[] {
    const before = this.listOf(node)
    if (after.root === before.root) return []
    const slot = this.#slots.get(node) ?? this.#freeSlots.pop() ?? this.#lists.length
    this.#lists[slot] = after.size > 0 ? { node, list: after } : undefined
    if (after.size > 0) this.#slots.set(node, slot)
    else if (this.#slots.delete(node)) this.#freeSlots.push(slot)
    return changedPageIndexes(before, after).map((index) => {
      const pageId = slot * containerListLimits.pages + index
      const old = this.#hashesIn(before.pages[index] ?? '')
      for (const hash of this.#hashesIn(after.pages[index] ?? ''))
        if (!old.delete(hash)) this.#pagesByHash.add(hash, pageId)
      for (const hash of old) this.#pagesByHash.delete(hash, pageId)
      return pageId
    })
  }

  /**
   * Returns the ids of all pages (chunks of the nodes' container lists) that contain `word`. Hash collisions cause
   * rare false positives.
   */
  pagesContaining(word: string): readonly PageId[] {
    return this.#pagesByHash.get(fnv1a(word))
  }

  pageIdsOfNode(node: NodeId): PageId[] {
    const first = (this.#slots.get(node) ?? 0) * containerListLimits.pages
    return this.listOf(node).pages.flatMap((text, index) => (text === '' ? [] : first + index))
  }

  pageById(pageId: PageId): IndexedPage | undefined {
    const found = this.#lists[Math.floor(pageId / containerListLimits.pages)]
    return (
      found && {
        node: found.node,
        text: found.list.pages[pageId % containerListLimits.pages] ?? '',
      }
    )
  }

  #hashesIn(page: string): Set<number> {
    return new Set(page === '' ? [] : this.#wordsIn(page).map((word) => fnv1a(word) | 0))
  }
}
