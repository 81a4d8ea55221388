/** The simulator's scheduler. It keeps virtual time and runs all scheduled events in order. */

import { invariant } from '../../src/core/step/invariant.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import { EventHeap } from './event-heap.ts'
import { Random } from './random.ts'
import { Trace } from './trace.ts'

/** The limit on scheduled events. No scenario needs this many, so reaching it indicates an endless loop. */
const scheduledEventsMax = 200_000_000

export class SimulatedWorld {
  readonly random: Random
  readonly trace: Trace
  readonly #eventQueue = new EventHeap()
  #now: Millis = 0
  #seq = 0

  constructor(seed: number, trace: Trace = new Trace()) {
    this.random = new Random(seed)
    this.trace = trace
  }

  get now(): Millis {
    return this.#now
  }

  /** The number of events scheduled so far. */
  get eventCount(): number {
    return this.#seq
  }

  /** Schedules an action. The time is rounded up to whole microseconds, so that it prints the same on every machine. */
  scheduleAt(at: Millis, action: () => void): void {
    this.#seq += 1
    invariant(this.#seq < scheduledEventsMax, 'a simulation comes to an end')
    this.#eventQueue.add({
      at: Math.max(this.#now, Math.ceil(at * 1000) / 1000),
      seq: this.#seq,
      action,
    })
  }

  after(delayMs: Millis, action: () => void): void {
    this.scheduleAt(this.#now + delayMs, action)
  }

  runFor(durationMs: Millis): void {
    const end = this.#now + durationMs
    for (let next = this.#eventQueue.first; next && next.at <= end; next = this.#eventQueue.first) {
      this.#eventQueue.pop()
      this.#now = next.at
      next.action()
    }
    this.#now = end
  }

  /** Runs until `done` returns true, checked every `everyMs`. Returns false at the time limit. */
  runUntil(
    done: () => boolean,
    limits: { readonly withinMs: Millis; readonly everyMs: Millis },
  ): boolean {
    const end = this.#now + limits.withinMs
    while (!done()) {
      if (this.#now >= end) return false
      this.runFor(Math.min(limits.everyMs, end - this.#now))
    }
    return true
  }
}
