/** Adds this node's container lists to its record, and requests a new record when they change. */

import {
  findContainerListHeader,
  type NodeRecord,
  recordLimits,
  recordUnlessTombstone,
  type SignedEntry,
  withoutRecentChanges,
} from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Timer } from '../step/timer.ts'
import type { StoredState } from '../vocabulary/effect.ts'
import { applyLineDiff, emptyPagedList, type PagedList, splitPageIntoLines } from './pages.ts'
import {
  type PublishRateLimiter,
  type PublishUrgency,
  rateLimitCostOf,
} from './publish-rate-limiter.ts'
import { PublishedContainerList } from './published-container-list.ts'

/**
 * How long to collect changes to this node's container lists before publishing them. One container often causes
 * several changes in a row.
 */
const collectChangesMs = 10

export interface ContainerListPublisherDeps {
  readonly records: RecordMap
  readonly rateLimiter: PublishRateLimiter
  /** Called when this node has signed a new record that includes changes to its container lists. */
  onPublished(): void
}

export class ContainerListPublisher {
  readonly #context: AgentContext
  readonly #deps: ContainerListPublisherDeps
  readonly #timer: Timer
  readonly #lists: PublishedContainerList[] = []
  readonly #previousRun: { record: NodeRecord | undefined; lists: ReadonlyMap<string, PagedList> }

  constructor(
    context: AgentContext,
    { own, lists = [] }: StoredState,
    deps: ContainerListPublisherDeps,
  ) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('own-lists', () => this.#requestRecord())
    const stored = lists.find(({ node }) => node === context.config.self)
    this.#previousRun = { record: recordUnlessTombstone(own.entry), lists: new Map(stored?.lists) }
  }

  get published(): [name: string, list: PagedList][] {
    return this.#lists.map(({ name, published }) => [name, published])
  }

  open(name: string): PublishedContainerList {
    const known = this.#lists.find((each) => each.name === name)
    if (known) return known
    const list = new PublishedContainerList(name, this.#restoreList(name), {
      hash: this.#context.config.hash,
      changed: (urgency) => this.#schedulePublication(urgency),
    })
    this.#lists.push(list)
    return list
  }

  /** Adds the container lists to the record and signs it. A record that is too large loses the lists' recent changes. */
  signWithLists(record: NodeRecord): SignedEntry {
    const { config, now } = this.#context
    const isChanged = this.#lists.some(({ hasUnpublishedChanges }) => hasUnpublishedChanges)
    const heads = this.#lists.map((list) => list.takeVersionHeader(now))
    const lists = heads.filter((_, at) => this.#lists[at]?.appearsInRecord)
    let entry = config.signEntry({ ...record, lists })
    if (entry.envelope.length > recordLimits.recordBytes)
      entry = config.signEntry({ ...record, lists: lists.map(withoutRecentChanges) })
    this.#timer.dueAt(Number.POSITIVE_INFINITY)
    if (!isChanged) return entry
    const { rateLimiter, records, onPublished } = this.#deps
    rateLimiter.recordPublication(
      { cost: rateLimitCostOf(entry.envelope), nodes: records.size },
      now,
    )
    onPublished()
    return entry
  }

  #schedulePublication(urgency: PublishUrgency): void {
    const { now, isReady } = this.#context
    // Schedule publication of the changed list. A node that is not ready yet can skip this, because the first record
    // that it publishes will include the change.
    if (isReady)
      this.#timer.dueBy(
        Math.max(now + collectChangesMs, this.#deps.rateLimiter.earliestPublishAt(urgency)),
      )
  }

  #requestRecord(): void {
    if (this.#lists.some(({ hasUnpublishedChanges }) => hasUnpublishedChanges))
      this.#context.wake('record')
  }

  /**
   * Restores one of this node's container lists from disk. The stored list may lag behind the node's record, which is
   * saved separately. If their hashes differ, the diff of recent changes in the record is applied to the list.
   */
  #restoreList(name: string): PagedList {
    const { record, lists } = this.#previousRun
    const head = findContainerListHeader(record, name)
    if (!head) return emptyPagedList
    const stored = lists.get(name) ?? emptyPagedList
    if (head.root === stored.root) return stored
    const change = {
      added: splitPageIntoLines(head.added),
      removed: splitPageIntoLines(head.removed),
    }
    return applyLineDiff(stored, change, this.#context.config.hash)
  }
}
