/** A clock that moves only when told to. */

import type { Millis } from '../../src/core/step/rng.ts'
import type { Clock } from '../../src/ports/clock.ts'

export class ManualClock implements Clock {
  #now: Millis = 0
  #timers: { readonly at: Millis; readonly callback: () => void }[] = []

  now(): Millis {
    return this.#now
  }

  schedule(at: Millis, callback: () => void): () => void {
    const timer = { at, callback }
    this.#timers.push(timer)
    return () => {
      this.#timers = this.#timers.filter((other) => other !== timer)
    }
  }

  /** The times of all armed timers. */
  get timerDeadlines(): Millis[] {
    return this.#timers.map(({ at }) => at)
  }

  advance(ms: Millis): void {
    this.#now += ms
    const due = this.#timers.filter(({ at }) => at <= this.#now)
    this.#timers = this.#timers.filter(({ at }) => at > this.#now)
    for (const { callback } of due) callback()
  }
}
