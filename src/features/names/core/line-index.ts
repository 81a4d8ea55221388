/**
 * Finds lines by their words, in files that are replaced whole. The files stay text, in pages of a few lines, and the
 * hash table is made of typed arrays, because objects would take five times the memory.
 */

import { fnv1a } from '../../../core/text/fnv1a.ts'
import { linesContainingWord } from './name-list.ts'

const bucketMask = 2 ** 16 - 1
const linesMax = 128
/** An entry is three integers. Offset 0 ends a chain. */
const field = { hash: 0, page: 1, next: 2, count: 3 } as const
const pageLength = { lines: 8, charactersMax: 2_048 }
/** Stepping by the golden ratio spreads successive turns evenly over a list of any length. */
const goldenRatio = (1 + Math.sqrt(5)) / 2

export class LineIndex {
  readonly #keysOf: (line: string) => readonly string[]
  readonly #pagesByFile = new Map<string, readonly number[]>()
  readonly #pages: string[] = []
  readonly #freePages: number[] = []
  readonly #buckets = new Int32Array(bucketMask + 1)
  #entries = new Int32Array(1_024 * field.count)
  #end = field.count
  #freeEntry = 0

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
      if (!old.delete(page)) for (const hash of this.#hashesIn(page)) this.#add(hash, id)
      return id
    })
    for (const [page = '', id] of old) {
      for (const hash of this.#hashesIn(page)) this.#remove(hash, id)
      this.#pages[id] = ''
      this.#freePages.push(id)
    }
    if (ids.length > 0) this.#pagesByFile.set(file, ids)
    else this.#pagesByFile.delete(file)
  }

  /** Returns the lines that have `word`, among those with `key`. If there are too many, `turn` varies the choice. */
  find(word: string, turn = 0, key = word): readonly string[] {
    if (this.#pagesByFile.size === 0) return []
    const hash = fnv1a(key) | 0
    const pages: string[] = []
    for (
      let at = this.#buckets[hash & bucketMask] ?? 0;
      at;
      at = this.#entries[at + field.next] ?? 0
    )
      if (this.#entries[at] === hash)
        pages.push(this.#pages[this.#entries[at + field.page] ?? 0] ?? '')
    if (pages.length === 1) return linesContainingWord(pages[0] ?? '', word)
    const first = Math.floor(((turn * goldenRatio) % 1) * pages.length)
    const lines: string[] = []
    for (let at = 0; at < pages.length && lines.length < linesMax; at += 1)
      lines.push(...linesContainingWord(pages[(first + at) % pages.length] ?? '', word))
    return lines.slice(0, linesMax)
  }

  #read(entry: number, name: keyof typeof field): number {
    return this.#entries[entry + field[name]] ?? 0
  }

  #hashesIn(page: string): Set<number> {
    const hashes = new Set<number>()
    for (const line of page.split('\n'))
      for (const key of this.#keysOf(line)) hashes.add(fnv1a(key) | 0)
    return hashes
  }

  #add(hash: number, page: number): void {
    const entry = this.#freeEntry || this.#end
    if (this.#freeEntry) this.#freeEntry = this.#read(entry, 'next')
    else this.#end += field.count
    if (this.#end > this.#entries.length) {
      const larger = new Int32Array(2 * this.#entries.length)
      larger.set(this.#entries)
      this.#entries = larger
    }
    const bucket = hash & bucketMask
    this.#entries[entry + field.hash] = hash
    this.#entries[entry + field.page] = page
    this.#entries[entry + field.next] = this.#buckets[bucket] ?? 0
    this.#buckets[bucket] = entry
  }

  #remove(hash: number, page: number): void {
    const bucket = hash & bucketMask
    let previous = 0
    let entry = this.#buckets[bucket] ?? 0
    while (this.#read(entry, 'hash') !== hash || this.#read(entry, 'page') !== page) {
      previous = entry
      entry = this.#read(entry, 'next')
    }
    if (previous) this.#entries[previous + field.next] = this.#read(entry, 'next')
    else this.#buckets[bucket] = this.#read(entry, 'next')
    this.#entries[entry + field.next] = this.#freeEntry
    this.#freeEntry = entry
  }
}

/** A line's hash decides whether a page ends with it, so a new line changes one page and shifts no other. */
function splitIntoPages(text: string): Set<string> {
  const pages = new Set<string>()
  for (let start = 0, at = 0; at < text.length; ) {
    const end = text.indexOf('\n', at) + 1 || text.length
    const isBoundary = fnv1a(text.slice(at, end)) % pageLength.lines === 0
    if (isBoundary || end === text.length || end - start > pageLength.charactersMax) {
      pages.add(text.slice(start, end))
      start = end
    }
    at = end
  }
  return pages
}
