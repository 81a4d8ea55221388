/**
 * Processes the messages of all peers in order, a few milliseconds at a time, so that containers' requests are still
 * served in between.
 */

import { subscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import { type NodeId, recordUnlessTombstone } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { SyncMessage } from '../../core/vocabulary/sync-message.ts'
import type { Clock } from '../../ports/clock.ts'

/**
 * Processes one message in steps. Each step yields its cost. The unit of cost is validating one entry (a signed record
 * or tombstone).
 */
export type MessageProcessingSteps = Iterator<number, void>

/**
 * How many entries (signed records or tombstones) are normally processed per turn of the event loop. One entry takes
 * about 0.33 ms, half of which is the signature check.
 */
export const entriesPerEventLoopTurn = 4
/**
 * For every `pauseMsPerEntry` that the inbox had to wait for its turn, it may process one entry: 50 entries after 100
 * ms, for example. This lets a busy host catch up.
 */
const pauseMsPerEntry = 2
/** Working off this many bytes takes a noticeable time. */
const backlogBytes = 256 * 2 ** 10
/**
 * If the queue grows beyond this many bytes, messages are processed without yielding to the event loop. This applies
 * backpressure to the senders.
 */
const queuedBytesMax = 8 * 2 ** 20
/** The memory overhead of a queued message, in addition to its payload. */
const overheadBytes = 512

/** How many local clients this process has accepted. They connect to Unix sockets, which have no port. */
let acceptedCount = 0
subscribe('net.server.socket', (message) => {
  const { socket } = message as { readonly socket: Socket }
  if (socket.localPort === undefined) acceptedCount += 1
})

/** Estimates the cost of processing and answering a message. Validating one signed record costs 1. */
export function estimateMessageCost(message: SyncMessage): number {
  if (message.type === 'delta') return message.carried.length + costOfAnnouncements(message)
  if (message.type === 'health') return message.reports.length / 2
  if (message.type === 'pages' || message.type === 'want-pages') return entriesPerEventLoopTurn
  if (message.type === 'summary') return message.stamps.length / 64
  return message.type === 'buckets' ? entriesPerEventLoopTurn : 0
}

/** Choosing the routes to four announced prefixes takes about as long as validating an entry. */
export function costOfAnnouncements(message: SyncMessage): number {
  if (message.type !== 'delta') return 0
  const counts = message.carried.map(
    ({ entry }) => recordUnlessTombstone(entry)?.extras.length ?? 0,
  )
  return counts.reduce((sum, count) => sum + Math.floor(count / 4), 0)
}

export class InboundMessageQueue {
  #queue: {
    readonly peer: NodeId
    readonly reader: MessageProcessingSteps
    readonly queuedBytes: number
  }[] = []
  readonly #clock: Pick<Clock, 'now'>
  #bytes = 0
  /**
   * The work done in this turn of the event loop, and the turn's budget. One unit is the cost of validating one signed
   * record.
   */
  #turnBudget = { entries: 0, entriesMax: entriesPerEventLoopTurn }
  #pausedAt: Millis = 0

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock
  }

  get hasBacklog(): boolean {
    return this.#bytes > backlogBytes
  }

  /** True if the queue is half full, and the peer's own messages are a cause. */
  isFloodedBy(peer: NodeId): boolean {
    if (this.#bytes <= queuedBytesMax / 2) return false
    const own = this.#queue.filter((each) => each.peer === peer)
    return own.reduce((sum, { queuedBytes }) => sum + queuedBytes, 0) > backlogBytes
  }

  /** Queues a message. It is processed immediately unless this turn of the event loop has used up its budget. */
  push(peer: NodeId, reader: MessageProcessingSteps, bytes: number): void {
    this.#queue.push({ peer, reader, queuedBytes: bytes + overheadBytes })
    this.#bytes += bytes + overheadBytes
    this.#processQueue()
  }

  /**
   * Queues `read`, which handles one gossip message. It costs two units of the work budget: one to validate the
   * message, and one to forward it.
   */
  pushGossip(peer: NodeId, bytes: number, read: () => void): void {
    function* reading(): MessageProcessingSteps {
      read()
      yield 2
    }
    this.push(peer, reading(), bytes)
  }

  /** Processes all queued messages from the peer now, ignoring the limit on work per event loop turn. */
  drain(peer: NodeId): void {
    const own = this.#queue.filter((each) => each.peer === peer)
    this.#queue = this.#queue.filter((each) => each.peer !== peer)
    for (const { reader, queuedBytes } of own) {
      this.#bytes -= queuedBytes
      for (let step = reader.next(); !step.done; step = reader.next()) this.#spendBudget(step.value)
    }
  }

  #processQueue(): void {
    for (let [first] = this.#queue; first; [first] = this.#queue) {
      if (this.#turnBudget.entries >= this.#turnBudget.entriesMax && this.#bytes <= queuedBytesMax)
        return
      const step = first.reader.next()
      if (step.done) this.#bytes -= this.#queue.shift()?.queuedBytes ?? 0
      else this.#spendBudget(step.value)
    }
  }

  #spendBudget(entries: number): void {
    if (this.#turnBudget.entries === 0 && entries > 0)
      setImmediate((accepted) => this.#resume(accepted), acceptedCount)
    this.#turnBudget.entries += entries
    this.#pausedAt = this.#clock.now()
  }

  /**
   * Resumes processing queued messages after yielding to the event loop. The longer the pause was, the more entries
   * this turn may process. With a fixed limit, an overloaded host would leave messages queued for seconds.
   *
   * Node accepts only one connection per turn and socket, so a series of long turns would make containers' requests
   * pile up. If a local client was accepted during the pause, a long turn therefore leaves the normal turns that it
   * replaces free, for no longer than the pause took.
   */
  #resume(acceptedAtPause: number): void {
    const now = this.#clock.now()
    const pauseMs = this.#queue.length > 0 ? now - this.#pausedAt : 0
    const entriesMax = Math.max(entriesPerEventLoopTurn, pauseMs / pauseMsPerEntry)
    const resumeAfter = (turns: number): void => {
      if (turns >= 1 && this.#clock.now() < now + pauseMs) {
        setImmediate(resumeAfter, turns - 1)
        return
      }
      this.#turnBudget = { entries: 0, entriesMax }
      this.#processQueue()
    }
    resumeAfter(acceptedCount > acceptedAtPause ? entriesMax / entriesPerEventLoopTurn - 1 : 0)
  }
}
