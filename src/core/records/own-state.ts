/**
 * Stores the node's own state that must survive a restart, and delays replies to commands until their changes are on
 * disk.
 */

import type { Effect, OwnNodeState } from '../effect.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

const writeTimeoutMs = 2_000
/**
 * Delay before a failed write is retried. A timer is needed, because nothing signals that the disk is writable again.
 */
const retryMs = 5_000

interface Held {
  readonly revision: number
  readonly since: Millis
  readonly reply: Reply
}

type Reply = Extract<Effect, { type: 'reply' }>

export class OwnStateStore {
  readonly #context: AgentContext
  readonly #timer: Timer
  readonly #read: () => OwnNodeState
  /** The state on the disk. */
  #stored: OwnNodeState
  #storedRevision = 0
  #revision = 0
  /**
   * The disk write in progress, if any. Only one runs at a time, and it includes all changes made before it started.
   */
  #writing: { readonly revision: number; readonly own: OwnNodeState } | undefined
  #held: Held[] = []

  constructor(context: AgentContext, stored: OwnNodeState, read: () => OwnNodeState) {
    this.#context = context
    this.#stored = stored
    this.#read = read
    this.#timer = context.timer('own-state', () => this.#expire())
  }

  get isStored(): boolean {
    return this.#storedRevision === this.#revision
  }

  get stored(): OwnNodeState {
    return this.#stored
  }

  changed(): void {
    this.#revision += 1
    this.#context.wake('own-state')
  }

  /** Sends `reply` once all changes made so far to this node's state have been written to disk. */
  emitOnceStored(reply: Reply): void {
    if (this.isStored) return this.#context.emit(reply)
    this.#held.push({ revision: this.#revision, since: this.#context.now, reply })
    this.#timer.dueIn(writeTimeoutMs)
  }

  flush(): void {
    if (this.#writing || this.isStored) return
    this.#writing = { revision: this.#revision, own: this.#read() }
    this.#context.emit({ type: 'persist-own', own: this.#writing.own })
  }

  /** Called when an attempt to write this node's state to disk has finished. A failed write is retried. */
  persisted(error: string | undefined): void {
    const written = this.#writing
    if (!written) return
    this.#writing = undefined
    if (error !== undefined) {
      this.#report(error)
      this.#failReplies(error, this.#context.now)
      return this.#timer.dueIn(retryMs)
    }
    this.#context.report('own-state')
    this.#stored = written.own
    this.#storedRevision = written.revision
    const ready = this.#held.filter(({ revision }) => revision <= written.revision)
    this.#held = this.#held.filter(({ revision }) => revision > written.revision)
    for (const { reply } of ready) this.#context.emit(reply)
    this.#context.wake('own-state')
  }

  /** Called when writing this node's state to disk has timed out, or when a failed write is due for a retry. */
  #expire(): void {
    if (!this.#writing) return this.#context.wake('own-state')
    const error = 'the disk does not answer'
    this.#report(error)
    this.#failReplies(error, this.#context.now - writeTimeoutMs)
    if (this.#held.length > 0) this.#timer.dueIn(writeTimeoutMs)
  }

  #report(reason: string): void {
    const subject = "node's own state"
    this.#context.report('own-state', { code: 'store-unwritable', subject, reason })
  }

  /**
   * Replies with an error to commands that have waited too long for this node's state to be saved. The changes that
   * the commands made stay in effect, and will be saved later.
   */
  #failReplies(error: string, since: Millis): void {
    const isLate = (held: Held) => held.since <= since
    for (const { reply } of this.#held.filter(isLate)) {
      const message = `it is done, but may be forgotten at a restart, because the state directory cannot be written: ${error}`
      this.#context.emit({ ...reply, result: { ok: false, code: 'unwritable', message } })
    }
    this.#held = this.#held.filter((held) => !isLate(held))
  }
}
