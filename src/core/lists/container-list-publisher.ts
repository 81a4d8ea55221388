/** Adds this node's container lists to its record, and requests a new record when they change. */

import {
  type NodeId,
  type NodeRecord,
  readLegacyContainerList,
  recordLimits,
  recordUnlessTombstone,
  type SignedEntry,
} from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Timer } from '../step/timer.ts'
import type { StoredState } from '../vocabulary/effect.ts'
import { findContainerListHeader } from './container-list-cache.ts'
import { type ContainerListDefinition, withoutRecentChanges } from './list-definition.ts'
import {
  applyLineDiff,
  emptyPagedList,
  type PagedList,
  replaceAllLinesOfList,
  splitPageIntoLines,
} from './pages.ts'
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
  /** The container lists that this node publishes, most important first. */
  readonly #lists: PublishedContainerList[] = []
  /**
   * The nodes that run an older agent. Older agents cannot fetch container lists, so they need a copy embedded in this
   * node's record.
   */
  readonly #nodesWithOlderAgent = new Set<NodeId>()
  readonly #previousRun: { record: NodeRecord | undefined; lists: ReadonlyMap<string, PagedList> }
  #embedsLegacyCopies = false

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
    return this.#lists.map(({ kind, published }) => [kind.name, published])
  }

  open(kind: ContainerListDefinition): PublishedContainerList {
    const known = this.#lists.find((each) => each.kind.name === kind.name)
    if (known) return known
    const list = new PublishedContainerList(kind, this.#restoreList(kind), {
      hash: this.#context.config.hash,
      changed: (urgency) => this.#schedulePublication(urgency),
    })
    this.#lists.push(list)
    return list
  }

  /**
   * Tracks which nodes run an older agent. Older agents cannot fetch container lists, so while any older agent is in
   * the cluster, we embed a copy of our lists in our node record.
   */
  trackOlderAgents({ node, after }: RecordChange): void {
    if (node === this.#context.config.self) return
    const record = recordUnlessTombstone(after)
    if (record && !record.lists) this.#nodesWithOlderAgent.add(node)
    else if (this.#nodesWithOlderAgent.delete(node) && this.#nodesWithOlderAgent.size === 0)
      this.#updateLegacyOmittedCounts([])
    const lacksTexts = this.#nodesWithOlderAgent.size > 0 && !this.#embedsLegacyCopies
    if (lacksTexts && this.#lists.some(needsText)) this.#context.wake('record')
  }

  /**
   * Adds the container lists to the record and signs it. If the record is too large, first drops the lists' diffs of
   * recent changes, and next the copies of the lists that older agents read.
   */
  signWithLists(record: NodeRecord): SignedEntry {
    const { config, now } = this.#context
    const isChanged = this.#lists.some(({ hasUnpublishedChanges }) => hasUnpublishedChanges)
    const heads = this.#lists.map((list) => list.takeVersionHeader(now))
    const lists = heads.filter((_, at) => this.#lists[at]?.appearsInRecord)
    this.#embedsLegacyCopies = this.#nodesWithOlderAgent.size > 0
    let withText = this.#embedsLegacyCopies ? this.#lists.filter(needsText) : []
    const sealed = (more: Pick<NodeRecord, 'lists'>): SignedEntry => {
      const extensions = withText.map(({ extension }) => extension)
      return config.signEntry({ ...record, ...more, ...(extensions.length > 0 && { extensions }) })
    }
    const fits = ({ envelope }: SignedEntry) => envelope.length <= recordLimits.recordBytes
    let entry = sealed({ lists })
    if (!fits(entry)) entry = sealed({ lists: lists.map(withoutRecentChanges) })
    while (!fits(entry) && withText.length > 0) {
      withText = withText.slice(0, -1)
      entry = sealed({ lists: lists.map(withoutRecentChanges) })
    }
    this.#updateLegacyOmittedCounts(withText)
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

  #updateLegacyOmittedCounts(withText: readonly PublishedContainerList[]): void {
    for (const list of this.#lists) {
      const before = list.legacyOmittedCount
      if (withText.includes(list)) list.legacyOmittedCount = list.legacyString.omittedCount
      else list.legacyOmittedCount = this.#nodesWithOlderAgent.size > 0 ? list.lineCount : 0
      if (list.legacyOmittedCount !== before) this.#context.wake('leases')
    }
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
  #restoreList(kind: ContainerListDefinition): PagedList {
    const { hash } = this.#context.config
    const { record, lists } = this.#previousRun
    const head = findContainerListHeader(record, kind.name)
    const stored = lists.get(kind.name) ?? emptyPagedList
    if (head?.root === stored.root) return stored
    const change = head && {
      added: splitPageIntoLines(head.added),
      removed: splitPageIntoLines(head.removed),
    }
    const changed = change ? applyLineDiff(stored, change, hash) : emptyPagedList
    const text = readLegacyContainerList(record, kind)
    const isTextBetter = text !== undefined && changed.root !== head?.root
    return isTextBetter
      ? replaceAllLinesOfList(emptyPagedList, kind.fromLegacyString(text), hash)
      : changed
  }
}

/** A receiver would take an empty text for the list until it has the pages. */
const needsText = ({ appearsInRecord, kind }: PublishedContainerList): boolean =>
  appearsInRecord && kind.bytesMax > 0
