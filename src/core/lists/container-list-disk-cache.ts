/** Keeps a copy of every node's container lists on disk, so that they are available right after a restart. */

import type { NodeId } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { StoredContainerLists } from '../vocabulary/effect.ts'

/**
 * Delay before this node's container lists are saved. A crash loses nothing, because recent changes are also in the
 * node's record, which is saved at once.
 */
const ownListsWriteDelayMs = 1_000
/**
 * The delay between disk writes of other nodes' container lists. The delay is long, because those lists change
 * constantly in a large cluster.
 */
const otherListsWriteDelayMs = 60_000
/** Limits how fast container lists are written to disk. Each file counts as at least `charactersMin` characters. */
const diskWriteRate = { charactersPerMs: 256, charactersMin: 8_192 }
/**
 * Delay before a failed write is retried. A timer is needed, because nothing signals that the disk is writable again.
 */
const writeRetryDelayMs = 5_000

export class ContainerListDiskCache {
  readonly #context: AgentContext
  readonly #readLists: (node: NodeId) => StoredContainerLists['lists']
  readonly #timer: Timer
  readonly #writeDueAt = new Map<NodeId, Millis>()
  /** The nodes whose container lists are cached in a file on disk. */
  readonly #nodesOnDisk: Set<NodeId>
  #writeInProgress: StoredContainerLists | undefined
  #rateLimitedUntil: Millis = 0

  constructor(
    context: AgentContext,
    stored: readonly StoredContainerLists[],
    readLists: (node: NodeId) => StoredContainerLists['lists'],
  ) {
    this.#context = context
    this.#readLists = readLists
    this.#nodesOnDisk = new Set(stored.map(({ node }) => node))
    this.#timer = context.createTimer('store-lists', () => this.#writeNext())
  }

  get nodes(): Iterable<NodeId> {
    return this.#nodesOnDisk
  }

  /** The lists that wait to be written, or are being written. */
  get unsaved(): StoredContainerLists[] {
    const nodes = new Set(this.#writeDueAt.keys())
    if (this.#writeInProgress) nodes.add(this.#writeInProgress.node)
    return [...nodes].map((node) => ({ node, lists: this.#readLists(node) }))
  }

  scheduleWrite(node: NodeId): void {
    const { config, now } = this.#context
    const isEmpty = this.#readLists(node).length === 0
    const hasFile = this.#nodesOnDisk.has(node) || this.#writeInProgress?.node === node
    if (isEmpty && !hasFile) return void this.#writeDueAt.delete(node)
    const usualMs = hasFile && !isEmpty ? otherListsWriteDelayMs : config.timing.rememberMs
    const dueAt = now + (node === config.self ? ownListsWriteDelayMs : usualMs)
    this.#writeDueAt.set(node, Math.min(dueAt, this.#writeDueAt.get(node) ?? dueAt))
    this.#timer.dueBy(dueAt)
  }

  /** Called when a write of container lists to disk has finished. `error` is set if it failed. */
  handleWriteFinished(error: string | undefined): void {
    const written = this.#writeInProgress
    if (!written) return
    const { now } = this.#context
    this.#writeInProgress = undefined
    this.#timer.dueBy(now)
    this.#context.reportProblems(
      'store-lists',
      error !== undefined && { code: 'store-unwritable', subject: 'lists', reason: error },
    )
    if (error !== undefined) {
      this.#rateLimitedUntil = now + writeRetryDelayMs
      this.#writeDueAt.set(written.node, now + writeRetryDelayMs)
    } else if (written.lists.length > 0) this.#nodesOnDisk.add(written.node)
    else this.#nodesOnDisk.delete(written.node)
  }

  #writeNext(): void {
    const { config, now } = this.#context
    if (this.#writeInProgress) return
    const next = this.#nextWrite()
    if (!next) return
    if (next.at > now) return this.#timer.dueBy(next.at)
    const { node } = next
    const lists = this.#readLists(node)
    const size = lists.reduce((sum, [, list]) => sum + list.size, 0)
    if (node !== config.self)
      this.#rateLimitedUntil =
        now + Math.max(size, diskWriteRate.charactersMin) / diskWriteRate.charactersPerMs
    this.#writeDueAt.delete(node)
    this.#writeInProgress = { node, lists }
    this.#context.emit({ type: 'persist-lists', ...this.#writeInProgress })
  }

  #nextWrite(): { node: NodeId; at: Millis } | undefined {
    const { self } = this.#context.config
    // Exempt this node's own container lists from the rate limit on disk writes. They may describe services that no
    // other node knows, so they could not be recovered from a peer.
    const ownAt = this.#writeDueAt.get(self)
    let next = ownAt === undefined ? undefined : { node: self, at: ownAt }
    for (const [node, dueAt] of this.#writeDueAt) {
      // None can be earlier. After a join, the lists of all nodes are waiting here.
      if (next && next.at <= this.#rateLimitedUntil) break
      const at = Math.max(dueAt, this.#rateLimitedUntil)
      if (!next || at < next.at) next = { node, at }
    }
    return next
  }
}
