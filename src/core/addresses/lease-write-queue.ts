/**
 * Queues lease changes for writing to disk, along with the callers that wait for them. Only one write runs at a time,
 * and it includes all changes queued before it started.
 */

import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { type CommandResult, refusalResult } from '../vocabulary/effect.ts'
import type { Lease, LeaseChange } from './lease.ts'

/** How long a lease request waits for its disk write before it gets an error. */
const writeTimeoutMs = 2_000

export interface PendingLeaseReply {
  readonly id: number
  readonly result: CommandResult
}

interface WriteOptions {
  readonly waiting?: readonly PendingLeaseReply[]
  readonly attachments?: readonly string[]
  /** All leases that the container's interface will have after this write. Undefined if the write grants nothing. */
  readonly resultingLeases?: readonly Lease[]
  commit?(): void
  undo?(): void
}

export interface QueuedLeaseWrite extends WriteOptions {
  readonly changes: readonly LeaseChange[]
  readonly waiting: PendingLeaseReply[]
  readonly dueAt: Millis
}

export class LeaseWriteQueue {
  readonly #context: AgentContext
  readonly #timer: Timer
  #queued: QueuedLeaseWrite[] = []
  #inFlight: readonly QueuedLeaseWrite[] = []
  /** The newest unfinished write for each container interface, keyed by `attachmentKey`. */
  readonly #latestByAttachment = new Map<string, QueuedLeaseWrite>()
  /** True if a request timed out while waiting for leases to be written to disk, and no write has finished since. */
  isDiskSlow = false

  constructor(context: AgentContext) {
    this.#context = context
    this.#timer = context.createTimer('leases', () => this.#failTimedOutRequests())
  }

  get isBusy(): boolean {
    return this.#queued.length + this.#inFlight.length > 0
  }

  add(changes: readonly LeaseChange[], options: WriteOptions = {}): void {
    const dueAt = this.#context.now + writeTimeoutMs
    const write = { ...options, changes, waiting: [...(options.waiting ?? [])], dueAt }
    this.#queued.push(write)
    for (const key of options.attachments ?? []) this.#latestByAttachment.set(key, write)
    if (options.waiting) this.#timer.dueIn(writeTimeoutMs)
    this.#context.wake('leases')
  }

  latestWriteFor(attachment: string): QueuedLeaseWrite | undefined {
    return this.#latestByAttachment.get(attachment)
  }

  /** Makes a repeated request wait for the write that the original request queued. */
  addWaiter(write: QueuedLeaseWrite, waiting: PendingLeaseReply): void {
    if (this.isDiskSlow) return this.sendReply(waiting.id, slowDiskRefusal)
    write.waiting.push(waiting)
    this.#timer.dueIn(write.dueAt - this.#context.now)
  }

  sendReply(id: number, result: CommandResult): void {
    this.#context.emit({ type: 'reply', id, result })
  }

  /**
   * Handles the result of a disk write. Returns the writes that succeeded too late, after all their requests had timed
   * out. No requester knows about the leases in those writes, so the caller must release them.
   */
  handleWriteResult(error: string | undefined): readonly QueuedLeaseWrite[] {
    const context = this.#context
    const writes = this.#inFlight
    this.#inFlight = []
    this.#forget(writes)
    this.isDiskSlow = false
    context.reportProblems('slow')
    context.wake('leases')
    context.reportProblems(
      'leases',
      error !== undefined && { code: 'leases-unwritable', reason: error },
    )
    const unwanted =
      error === undefined ? this.#finish(writes) : this.#rollBackWrites(writes, error)
    this.#timer.dueAt(earliestReplyDeadline(this.#queued))
    return unwanted
  }

  /** Sends an error to callers that have timed out. Their addresses stay reserved until the write finishes. */
  #failTimedOutRequests(): void {
    const context = this.#context
    this.isDiskSlow = true
    context.reportProblems('slow', { code: 'leases-slow' })
    const all = [...this.#inFlight, ...this.#queued]
    for (const write of all)
      if (write.dueAt <= context.now) this.#replyToWaiters(write, slowDiskRefusal)
    this.#timer.dueAt(earliestReplyDeadline(all))
  }

  /**
   * Starts the next write, unless a write is in progress. If `anew` is true, the existing lease file is moved aside
   * first.
   */
  flush(anew: boolean): void {
    if (this.#inFlight.length > 0 || this.#queued.length === 0) return
    this.#inFlight = this.#queued
    this.#queued = []
    const changes = this.#inFlight.flatMap((write) => write.changes)
    this.#context.emit({ type: 'persist-leases', changes, anew })
  }

  #forget(writes: readonly QueuedLeaseWrite[]): void {
    for (const write of writes) {
      for (const key of write.attachments ?? []) {
        if (this.#latestByAttachment.get(key) === write) this.#latestByAttachment.delete(key)
      }
    }
  }

  #finish(writes: readonly QueuedLeaseWrite[]): readonly QueuedLeaseWrite[] {
    const unwanted = writes.filter(({ waiting }) => waiting.length === 0)
    for (const write of writes) {
      write.commit?.()
      this.#replyToWaiters(write)
    }
    return unwanted
  }

  /** Undoes the failed writes, and also all queued writes, which may depend on them. */
  #rollBackWrites(writes: readonly QueuedLeaseWrite[], error: string): readonly QueuedLeaseWrite[] {
    const all = [...writes, ...this.#queued.splice(0)]
    this.#latestByAttachment.clear()
    for (const write of all.toReversed()) write.undo?.()
    const result = refusalResult('leases-unwritable', `the leases cannot be written: ${error}`)
    for (const write of all) this.#replyToWaiters(write, result)
    return []
  }

  #replyToWaiters({ waiting }: QueuedLeaseWrite, instead?: CommandResult): void {
    for (const { id, result } of waiting.splice(0)) this.sendReply(id, instead ?? result)
  }
}

const earliestReplyDeadline = (writes: readonly QueuedLeaseWrite[]): Millis =>
  writes.find(({ waiting }) => waiting.length > 0)?.dueAt ?? Number.POSITIVE_INFINITY

export const resultForGrantedLeases = (leases: readonly Lease[]): CommandResult => ({
  ok: true,
  message: `granted ${formatLeaseAddresses(leases)}`,
  leases,
})

export const resultForReleasedLeases = (leases: readonly Lease[]): CommandResult => ({
  ok: true,
  message: leases.length === 0 ? 'nothing to release' : `released ${formatLeaseAddresses(leases)}`,
  leases,
})

export const resultForAdoptedLeases = (leases: readonly Lease[]): CommandResult => ({
  ok: true,
  message:
    leases.length === 0
      ? 'none of them is free in a subnet of this node: nothing is adopted'
      : `adopted ${formatLeaseAddresses(leases)}`,
  leases,
})

export const formatLeaseAddresses = (leases: readonly Lease[]): string =>
  leases.map(({ address }) => address.text).join(', ')

export const slowDiskRefusal = refusalResult(
  'leases-slow',
  'the disk of the state directory does not answer: try again, and check the disk if this persists',
)
