/**
 * One container list that this node publishes. It holds two versions: the latest lines from the feature that owns the
 * list, and the lines that were last published.
 */

import { listsExpectedWhenEmpty } from '../records/previous-release.ts'
import { type ContainerListHeader, withoutRecentChanges } from '../records/record.ts'
import { diffByIdentity } from '../step/diff-by-identity.ts'
import type { Millis } from '../step/rng.ts'
import {
  allLinesOfList,
  applyLineDiff,
  changedPageIndexes,
  containerListLimits,
  diffPagedLists,
  firstLinesWithinByteLimit,
  keyOfLine,
  type LineDiff,
  type PagedList,
  replaceAllLinesOfList,
  type StringHasher,
  splitPageIntoLines,
  utf8LengthUpperBound,
} from './pages.ts'
import type { PublishUrgency } from './publish-rate-limiter.ts'

/**
 * Each gossiped update repeats the changes made within this period, so that a peer can miss an update and still catch
 * up.
 */
const repeatChangesForMs = 2_000
const repeatedBytesMax = 1_024

/** A recent change to one line of the list. `line` is the new text, or undefined if the line was removed. */
interface RecentLineChange {
  readonly line: string | undefined
  readonly at: Millis
}

export class PublishedContainerList {
  readonly name: string
  readonly #hash: StringHasher
  readonly #onChange: (urgency: PublishUrgency) => void
  #current: PagedList
  #published: PagedList
  #lines: readonly string[]
  #droppedLineCount = 0
  /** The list's recently changed lines, by line key, oldest first. */
  readonly #recentChanges = new Map<string, RecentLineChange>()
  /**
   * If true, the list appears in this node's record even when it is empty. A feature sets this if other nodes must tell
   * an empty list from a missing one.
   */
  isPublishedWhenEmpty = false

  /** `stored` is the list as saved by the agent's previous run. It is used until the first call to `set`. */
  constructor(
    name: string,
    stored: PagedList,
    { hash, changed: onChange }: { hash: StringHasher; changed: (urgency: PublishUrgency) => void },
  ) {
    this.name = name
    this.#hash = hash
    this.#onChange = onChange
    this.#current = stored
    this.#published = stored
    this.#lines = allLinesOfList(stored)
  }

  get current(): PagedList {
    return this.#current
  }

  get published(): PagedList {
    return this.#published
  }

  get hasUnpublishedChanges(): boolean {
    return this.#current.root !== this.#published.root
  }

  get appearsInRecord(): boolean {
    return (
      this.#current.size > 0 ||
      this.isPublishedWhenEmpty ||
      listsExpectedWhenEmpty.includes(this.name)
    )
  }

  /** How many lines did not fit into their page. */
  get omittedCount(): number {
    return this.#droppedLineCount
  }

  /**
   * Replaces the lines that describe this node's containers, and returns the difference. The caller must then call
   * `publish`.
   *
   * Each line's first word must be unique. Keep unchanged lines in the same order, which makes the diff faster.
   */
  set(lines: readonly string[]): LineDiff {
    const before = this.#current
    const change = diffByIdentity(this.#lines, lines)
    this.#lines = lines
    if (change.added.length + change.removed.length === 0) return change
    const after =
      this.#droppedLineCount > 0
        ? replaceAllLinesOfList(before, lines, this.#hash)
        : applyLineDiff(before, change, this.#hash)
    const growth = lineCountDelta(before, after)
    this.#droppedLineCount += change.added.length - change.removed.length - growth
    this.#current = after
    return change
  }

  /** If the list has unpublished changes, schedules the publication of a new version of this node's record. */
  publish(urgency: PublishUrgency): void {
    if (this.hasUnpublishedChanges) this.#onChange(urgency)
  }

  /**
   * Returns the list's root hash and recent changes, to be included in this node's next record. Marks the list's
   * current lines as published.
   */
  takeVersionHeader(now: Millis): ContainerListHeader {
    const { added, removed } = diffPagedLists(this.#published, this.#current)
    const newest = new Map<string, string | undefined>([
      ...removed.map((line) => [keyOfLine(line), undefined] as const),
      ...added.map((line) => [keyOfLine(line), line] as const),
    ])
    this.#published = this.#current
    for (const [key, { at }] of this.#recentChanges)
      if (at + repeatChangesForMs < now || newest.has(key)) this.#recentChanges.delete(key)
    const earlier = [...this.#recentChanges].reverse()
    const texts = earlier.map(([key, { line }]) => line ?? key)
    const repeated = earlier.slice(0, firstLinesWithinByteLimit(texts, repeatedBytesMax).length)
    for (const [key] of earlier.slice(repeated.length)) this.#recentChanges.delete(key)
    for (const [key, line] of newest) this.#recentChanges.set(key, { line, at: now })
    const head = {
      name: this.name,
      root: this.#current.root,
      added: [...this.#recentChanges.values()].flatMap(({ line }) => line ?? []).join('\n'),
      removed: [...this.#recentChanges].flatMap(([key, { line }]) => (line ? [] : key)).join('\n'),
    }
    if (
      utf8LengthUpperBound(head.added) + utf8LengthUpperBound(head.removed) <=
      containerListLimits.changeBytes
    )
      return head
    this.#recentChanges.clear()
    return withoutRecentChanges(head)
  }

  /** The number of lines in the list. */
  get lineCount(): number {
    return this.#lines.length
  }
}

function lineCountDelta(before: PagedList, after: PagedList): number {
  const count = ({ pages }: PagedList, index: number) =>
    splitPageIntoLines(pages[index] ?? '').length
  return changedPageIndexes(before, after).reduce(
    (sum, index) => sum + count(after, index) - count(before, index),
    0,
  )
}
