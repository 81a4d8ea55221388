/** One list of this node: the lines that a feature has set, and the version of them that the record names. */

import type { ExtensionValue, ListHead } from '../records/record.ts'
import { difference } from '../step/difference.ts'
import type { Millis } from '../step/rng.ts'
import { type ListKind, type ListText, withoutChange } from './list-kind.ts'
import type { Urgency } from './pacing.ts'
import {
  allLines,
  bytesOf,
  changedLines,
  changedPages,
  fittingLines,
  type HashText,
  keyOf,
  type LineChange,
  linesOf,
  listLimits,
  type PagedList,
  withChange,
  withLines,
} from './pages.ts'

/** A record repeats the changes of this long ago, so that a node that has missed one need not ask for pages. */
const repeatedMs = 2_000
const repeatedBytesMax = 1_024

/** The present line of a key, or undefined if it has none. */
interface Recent {
  readonly line: string | undefined
  readonly at: Millis
}

export class OwnList {
  readonly kind: ListKind
  readonly #hash: HashText
  readonly #changed: (urgency: Urgency) => void
  #current: PagedList
  #published: PagedList
  #lines: readonly string[]
  /** The number of lines that the pages have no room for. */
  #overflow = 0
  #text: ListText | undefined
  /** By key, oldest first. */
  readonly #recent = new Map<string, Recent>()
  /** The items that the last record's text lacks. 0 if no node needs a text. */
  leftOutOfText = 0
  /** Set by a feature to which an empty list means something. Otherwise the record names only a list with lines. */
  isShownEmpty = false

  /** `stored`: the list of the last run, which stands until the feature sets one. */
  constructor(
    kind: ListKind,
    stored: PagedList,
    { hash, changed }: { hash: HashText; changed: (urgency: Urgency) => void },
  ) {
    this.kind = kind
    this.#hash = hash
    this.#changed = changed
    this.#current = stored
    this.#published = stored
    this.#lines = allLines(stored)
  }

  get current(): PagedList {
    return this.#current
  }

  get published(): PagedList {
    return this.#published
  }

  get isPending(): boolean {
    return this.#current.root !== this.#published.root
  }

  get isShown(): boolean {
    return this.isShownEmpty || this.#current.size > 0
  }

  /** The number of items that some other node does not get. */
  get leftOut(): number {
    return Math.max(this.#overflow, this.leftOutOfText)
  }

  /**
   * Replaces all lines, whose keys must differ. The most important come first. Lines that keep their order cost next to
   * nothing. Returns the change, whose urgency the caller must then report by `publish`.
   */
  set(lines: readonly string[]): LineChange {
    const before = this.#current
    const change = difference(this.#lines, lines)
    this.#lines = lines
    if (change.added.length + change.removed.length === 0) return change
    this.#text = undefined
    const after =
      this.#overflow > 0
        ? withLines(before, lines, this.#hash)
        : withChange(before, change, this.#hash)
    const growth = countChange(before, after)
    this.#overflow += change.added.length - change.removed.length - growth
    this.#current = after
    return change
  }

  /** Asks for a record, if there is anything new. */
  publish(urgency: Urgency): void {
    if (this.isPending) this.#changed(urgency)
  }

  /** Returns the field of the next record, and counts the present lines as published. */
  takeHead(now: Millis): ListHead {
    const { added, removed } = changedLines(this.#published, this.#current)
    const newest = new Map<string, string | undefined>([
      ...removed.map((line) => [keyOf(line), undefined] as const),
      ...added.map((line) => [keyOf(line), line] as const),
    ])
    this.#published = this.#current
    for (const [key, { at }] of this.#recent)
      if (at + repeatedMs < now || newest.has(key)) this.#recent.delete(key)
    const earlier = [...this.#recent].reverse()
    const texts = earlier.map(([key, { line }]) => line ?? key)
    const repeated = earlier.slice(0, fittingLines(texts, repeatedBytesMax).length)
    for (const [key] of earlier.slice(repeated.length)) this.#recent.delete(key)
    for (const [key, line] of newest) this.#recent.set(key, { line, at: now })
    const head = {
      name: this.kind.name,
      root: this.#current.root,
      added: [...this.#recent.values()].flatMap(({ line }) => line ?? []).join('\n'),
      removed: [...this.#recent].flatMap(([key, { line }]) => (line ? [] : key)).join('\n'),
    }
    if (bytesOf(head.added) + bytesOf(head.removed) <= listLimits.changeBytes) return head
    this.#recent.clear()
    return withoutChange(head)
  }

  get text(): ListText {
    this.#text ??= this.kind.toText(this.#lines)
    return this.#text
  }

  get extension(): ExtensionValue {
    return [this.kind.name, this.text.text]
  }

  /** The number of items in a list whose whole text is left out. */
  get items(): number {
    return this.#lines.length
  }
}

function countChange(before: PagedList, after: PagedList): number {
  const count = ({ pages }: PagedList, index: number) => linesOf(pages[index] ?? '').length
  return changedPages(before, after).reduce(
    (sum, index) => sum + count(after, index) - count(before, index),
    0,
  )
}
