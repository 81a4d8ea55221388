/** Works through the messages of all peers in order, a few milliseconds at a time, so that containers are served meanwhile. */

import type { NodeId } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { SyncMessage } from '../../core/sync-message.ts'
import type { Clock } from '../../ports/clock.ts'

/** Each step returns the weight of what it has read. */
export type Reading = Iterator<number, void>

/** An entry takes a third of a millisecond, half of it for its signature. */
export const entriesPerTurn = 4
/** After a longer pause, a turn may check one entry for each such time. */
const pauseMsPerEntry = 2
/** Beyond this, messages are read without a pause, which makes their senders wait. */
const waitingBytesMax = 8 * 2 ** 20
/** The memory that a waiting message takes beside its bytes. */
const overheadBytes = 512

/** Returns the number of entries that take as long as the message and its answer. */
export function weightOf(message: SyncMessage): number {
  if (message.type === 'delta') return message.carried.length
  if (message.type === 'health') return message.reports.length / 2
  if (message.type === 'pages' || message.type === 'want-pages') return entriesPerTurn
  if (message.type === 'summary') return message.stamps.length / 64
  return message.type === 'buckets' ? entriesPerTurn : 0
}

export class Inbox {
  #waiting: { readonly peer: NodeId; readonly reading: Reading; readonly bytes: number }[] = []
  readonly #clock: Pick<Clock, 'now'>
  #bytes = 0
  /** The entries checked in this turn of the event loop, and their limit. */
  #turn = { entries: 0, entriesMax: entriesPerTurn }
  #pausedAt: Millis = 0

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock
  }

  /** Reads at once, unless this turn has had its share. */
  push(peer: NodeId, reading: Reading, bytes: number): void {
    this.#waiting.push({ peer, reading, bytes: bytes + overheadBytes })
    this.#bytes += bytes + overheadBytes
    this.#read()
  }

  /** Runs `read` for one entry. Forwarding it takes as long as checking another. */
  gossiped(peer: NodeId, bytes: number, read: () => void): void {
    function* reading(): Reading {
      read()
      yield 2
    }
    this.push(peer, reading(), bytes)
  }

  /** Reads all waiting messages of the peer without a pause. */
  drain(peer: NodeId): void {
    const own = this.#waiting.filter((each) => each.peer === peer)
    this.#waiting = this.#waiting.filter((each) => each.peer !== peer)
    for (const { reading, bytes } of own) {
      this.#bytes -= bytes
      for (let step = reading.next(); !step.done; step = reading.next()) this.#count(step.value)
    }
  }

  #read(): void {
    for (let [first] = this.#waiting; first; [first] = this.#waiting) {
      if (this.#turn.entries >= this.#turn.entriesMax && this.#bytes <= waitingBytesMax) return
      const step = first.reading.next()
      if (step.done) this.#bytes -= this.#waiting.shift()?.bytes ?? 0
      else this.#count(step.value)
    }
  }

  #count(entries: number): void {
    if (this.#turn.entries === 0 && entries > 0) setImmediate(() => this.#resume())
    this.#turn.entries += entries
    this.#pausedAt = this.#clock.now()
  }

  /** On an overloaded host turns are long, and a fixed share of each would leave messages waiting for seconds. */
  #resume(): void {
    const earned =
      this.#waiting.length > 0 ? (this.#clock.now() - this.#pausedAt) / pauseMsPerEntry : 0
    this.#turn = { entries: 0, entriesMax: Math.max(entriesPerTurn, earned) }
    this.#read()
  }
}
