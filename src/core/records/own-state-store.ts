/**
 * Stores the node's own state that must survive a restart, and delays replies to commands until their changes are on
 * disk.
 */

import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Effect, OwnNodeState } from '../vocabulary/effect.ts'

const writeTimeoutMs = 2_000
/**
 * Delay before a failed write is retried. A timer is needed, because nothing signals that the disk is writable again.
 */
const writeRetryDelayMs = 5_000

interface PendingReply {
  readonly revision: number
  readonly since: Millis
  readonly reply: Reply
}

type Reply = Extract<Effect, { type: 'reply' }>

export class OwnStateStore {
  readonly #context: AgentContext
  readonly #timer: Timer
  readonly #readState: () => OwnNodeState
  /** The state on the disk. */
  #stored: OwnNodeState
  #storedRevision = 0
  #revision = 0
  /**
   * The disk write in progress, if any. Only one runs at a time, and it includes all changes made before it started.
   */
  #writeInProgress: { readonly revision: number; readonly own: OwnNodeState } | undefined
  #pendingReplies: PendingReply[] = []

  constructor(context: AgentContext, stored: OwnNodeState, readState: () => OwnNodeState) {
    this.#context = context
    this.#stored = stored
    this.#readState = readState
    this.#timer = context.createTimer('own-state', () => this.#handleTimeoutOrRetry())
  }

  get isStored(): boolean {
    return this.#storedRevision === this.#revision
  }

  get stored(): OwnNodeState {
    return this.#stored
  }

  /** The node's state, unless the disk has it already. */
  get unsaved(): OwnNodeState | undefined {
    return this.isStored ? undefined : this.#readState()
  }

  markChanged(): void {
    this.#revision += 1
    this.#context.wake('own-state')
  }

  /** Sends `reply` once all changes made so far to this node's state have been written to disk. */
  emitOnceStored(reply: Reply): void {
    if (this.isStored) return this.#context.emit(reply)
    this.#pendingReplies.push({ revision: this.#revision, since: this.#context.now, reply })
    this.#timer.dueIn(writeTimeoutMs)
  }

  flush(): void {
    if (this.#writeInProgress || this.isStored) return
    this.#writeInProgress = { revision: this.#revision, own: this.#readState() }
    this.#context.emit({ type: 'persist-own', own: this.#writeInProgress.own })
  }

  /** Called when an attempt to write this node's state to disk has finished. A failed write is retried. */
  handleWriteFinished(error: string | undefined): void {
    const written = this.#writeInProgress
    if (!written) return
    this.#writeInProgress = undefined
    if (error !== undefined) {
      this.#reportWriteFailure(error)
      this.#failReplies(error, this.#context.now)
      return this.#timer.dueIn(writeRetryDelayMs)
    }
    this.#context.reportProblems('own-state')
    this.#stored = written.own
    this.#storedRevision = written.revision
    const ready = this.#pendingReplies.filter(({ revision }) => revision <= written.revision)
    this.#pendingReplies = this.#pendingReplies.filter(
      ({ revision }) => revision > written.revision,
    )
    for (const { reply } of ready) this.#context.emit(reply)
    this.#context.wake('own-state')
  }

  /** Called when writing this node's state to disk has timed out, or when a failed write is due for a retry. */
  #handleTimeoutOrRetry(): void {
    if (!this.#writeInProgress) return this.#context.wake('own-state')
    const error = 'the disk does not answer'
    this.#reportWriteFailure(error)
    this.#failReplies(error, this.#context.now - writeTimeoutMs)
    if (this.#pendingReplies.length > 0) this.#timer.dueIn(writeTimeoutMs)
  }

  #reportWriteFailure(reason: string): void {
    const subject = "node's own state"
    this.#context.reportProblems('own-state', { code: 'store-unwritable', subject, reason })
  }

  /**
   * Replies with an error to commands that have waited too long for this node's state to be saved. The changes that
   * the commands made stay in effect, and will be saved later.
   */
  #failReplies(error: string, since: Millis): void {
    const isLate = (held: PendingReply) => held.since <= since
    for (const { reply } of this.#pendingReplies.filter(isLate)) {
      const message = `it is done, but may be forgotten at a restart, because the state directory cannot be written: ${error}`
      this.#context.emit({ ...reply, result: { ok: false, code: 'unwritable', message } })
    }
    this.#pendingReplies = this.#pendingReplies.filter((held) => !isLate(held))
  }
}
