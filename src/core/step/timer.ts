/** A deadline with the function that runs when it is due. */

import type { Millis } from './rng.ts'

/** The deadline of each pending timer, in the order in which the timers were set. */
export type TimerDeadlines = Map<Timer, Millis>

export class Timer {
  /** Identifies the timer in traces. */
  readonly name: string
  readonly run: () => void
  readonly #clock: { readonly now: Millis }
  readonly #deadlines: TimerDeadlines

  constructor(
    name: string,
    run: () => void,
    clock: { readonly now: Millis },
    deadlines: TimerDeadlines,
  ) {
    this.name = name
    this.run = run
    this.#clock = clock
    this.#deadlines = deadlines
  }

  get isSet(): boolean {
    return this.#deadlines.has(this)
  }

  /** Sets the timer, unless it is already due earlier. */
  dueIn(delayMs: Millis): void {
    this.dueBy(this.#clock.now + delayMs)
  }

  dueBy(at: Millis): void {
    if ((this.#deadlines.get(this) ?? Number.POSITIVE_INFINITY) > at) this.dueAt(at)
  }

  /** Sets the timer's deadline, replacing any previous one. Infinity cancels the timer. */
  dueAt(at: Millis): void {
    if (at === Number.POSITIVE_INFINITY) this.#deadlines.delete(this)
    else this.#deadlines.set(this, at)
  }
}
