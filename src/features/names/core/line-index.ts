/** Finds lines by their words, in files that are replaced whole. The files stay text, which takes the least memory. */

import { HashMultimap } from '../../../core/lists/hash-multimap.ts'
import { fnv1a } from '../../../core/text/fnv1a.ts'
import { linesContainingWord } from './name-list.ts'

const linesPerPage = 8
const pageLengthMax = 2_048
const resultsMax = 128
/** Stepping by the golden ratio spreads successive turns evenly over a list of any length. */
const goldenRatio = (1 + Math.sqrt(5)) / 2

export class LineIndex {
  readonly #keysOf: (line: string) => readonly string[]
  readonly #pagesByFile = new Map<string, readonly number[]>()
  readonly #pagesByKey = new HashMultimap()
  readonly #pages: string[] = []
  readonly #freePages: number[] = []

  constructor(keysOf: (line: string) => readonly string[]) {
    this.#keysOf = keysOf
  }

  /** Indexes only the pages that have changed. */
  replace(file: string, text: string): void {
    const old = new Map(this.#pagesByFile.get(file)?.map((id) => [this.#pages[id], id]))
    const ids = Array.from(splitIntoPages(text), (page) => {
      const id = old.get(page) ?? this.#freePages.pop() ?? this.#pages.length
      // Also for an unchanged page, whose old text would keep the whole old file in memory.
      this.#pages[id] = page
      if (!old.delete(page)) for (const hash of this.#hashesIn(page)) this.#pagesByKey.add(hash, id)
      return id
    })
    for (const [page = '', id] of old) {
      for (const hash of this.#hashesIn(page)) this.#pagesByKey.delete(hash, id)
      this.#pages[id] = ''
      this.#freePages.push(id)
    }
    if (ids.length > 0) this.#pagesByFile.set(file, ids)
    else this.#pagesByFile.delete(file)
  }

  /** Returns the lines that have `word`, among those with `key`. If there are too many, `turn` varies the choice. */
  find(word: string, turn = 0, key = word): readonly string[] {
    const ids = this.#pagesByFile.size > 0 ? this.#pagesByKey.get(fnv1a(key)) : []
    const first = Math.floor(((turn * goldenRatio) % 1) * ids.length)
    const lines: string[] = []
    for (let at = 0; at < ids.length && lines.length < resultsMax; at += 1)
      linesContainingWord(this.#pages[ids[(first + at) % ids.length] ?? 0] ?? '', word, lines)
    return lines.length > resultsMax ? lines.slice(0, resultsMax) : lines
  }

  #hashesIn(page: string): Set<number> {
    const hashes = new Set<number>()
    // The empty text after the last line would give all pages one key, whose chain each deletion walks.
    for (const line of page.trimEnd().split('\n'))
      for (const key of this.#keysOf(line)) hashes.add(fnv1a(key) | 0)
    return hashes
  }
}

/** A line's hash decides whether a page ends with it, so a new line changes one page and shifts no other. */
function splitIntoPages(text: string): Set<string> {
  const pages = new Set<string>()
  for (let start = 0, at = 0, end = 0; at < text.length; at = end) {
    end = text.indexOf('\n', at) + 1 || text.length
    const isLast = end === text.length || end - start > pageLengthMax
    if (!isLast && fnv1a(text.slice(at, end)) % linesPerPage !== 0) continue
    pages.add(text.slice(start, end))
    start = end
  }
  return pages
}
