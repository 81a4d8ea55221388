/** Keeps a copy of every node's container lists on disk, so that they are available right after a restart. */

import type { StoredContainerLists } from '../effect.ts'
import type { NodeId } from '../records/record.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

/**
 * Delay before this node's own lists are stored. A crash loses nothing, because the node's record is stored immediately
 * and includes the last two seconds of list changes.
 */
const ownDelayMs = 1_000
/**
 * The delay between disk writes of other nodes' container lists. The delay is long, because those lists change
 * constantly in a large cluster.
 */
const othersDelayMs = 60_000
/** Limits how fast container lists are written to disk. Each file counts as at least `charactersMin` characters. */
const pace = { charactersPerMs: 256, charactersMin: 8_192 }
/**
 * Delay before a failed write is retried. A timer is needed, because nothing signals that the disk is writable again.
 */
const retryMs = 5_000

export class ContainerListDiskCache {
  readonly #context: AgentContext
  readonly #read: (node: NodeId) => StoredContainerLists['lists']
  readonly #timer: Timer
  readonly #dueAt = new Map<NodeId, Millis>()
  /** The nodes whose container lists are cached in a file on disk. */
  readonly #stored: Set<NodeId>
  #writing: StoredContainerLists | undefined
  #restsUntil: Millis = 0

  constructor(
    context: AgentContext,
    stored: readonly StoredContainerLists[],
    read: (node: NodeId) => StoredContainerLists['lists'],
  ) {
    this.#context = context
    this.#read = read
    this.#stored = new Set(stored.map(({ node }) => node))
    this.#timer = context.timer('store-lists', () => this.#writeNext())
  }

  get nodes(): Iterable<NodeId> {
    return this.#stored
  }

  changed(node: NodeId): void {
    const { config, now } = this.#context
    const isEmpty = this.#read(node).length === 0
    const hasFile = this.#stored.has(node) || this.#writing?.node === node
    if (isEmpty && !hasFile) return void this.#dueAt.delete(node)
    const usualMs = hasFile && !isEmpty ? othersDelayMs : config.timing.rememberMs
    const dueAt = now + (node === config.self ? ownDelayMs : usualMs)
    this.#dueAt.set(node, Math.min(dueAt, this.#dueAt.get(node) ?? dueAt))
    this.#timer.dueBy(dueAt)
  }

  /** Called when a write of container lists to disk has finished. `error` is set if it failed. */
  persisted(error: string | undefined): void {
    const written = this.#writing
    if (!written) return
    const { now } = this.#context
    this.#writing = undefined
    this.#timer.dueBy(now)
    this.#context.report(
      'store-lists',
      error !== undefined && { code: 'store-unwritable', subject: 'lists', reason: error },
    )
    if (error !== undefined) {
      this.#restsUntil = now + retryMs
      this.#dueAt.set(written.node, now + retryMs)
    } else if (written.lists.length > 0) this.#stored.add(written.node)
    else this.#stored.delete(written.node)
  }

  #writeNext(): void {
    const { config, now } = this.#context
    if (this.#writing) return
    let next: { node: NodeId; at: Millis } | undefined
    for (const [node, dueAt] of this.#dueAt) {
      // Exempt this node's own container lists from the rate limit on disk writes. They may describe services that no
      // other node knows, so they could not be recovered from a peer.
      const at = node === config.self ? dueAt : Math.max(dueAt, this.#restsUntil)
      if (!next || at < next.at) next = { node, at }
    }
    if (!next) return
    if (next.at > now) return this.#timer.dueBy(next.at)
    const { node } = next
    const lists = this.#read(node)
    const size = lists.reduce((sum, [, list]) => sum + list.size, 0)
    if (node !== config.self)
      this.#restsUntil = now + Math.max(size, pace.charactersMin) / pace.charactersPerMs
    this.#dueAt.delete(node)
    this.#writing = { node, lists }
    this.#context.emit({ type: 'persist-lists', ...this.#writing })
  }
}
