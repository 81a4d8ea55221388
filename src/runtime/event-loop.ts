/**
 * Runs the core: feeds it the queued events, performs the resulting effects, and sets a timer for its next deadline.
 */

import { invariant } from '../core/step/invariant.ts'
import type { Millis } from '../core/step/rng.ts'
import type { Effect } from '../core/vocabulary/effect.ts'
import type { AgentEvent } from '../core/vocabulary/event.ts'
import type { Clock } from '../ports/clock.ts'

/** The agent, or a stand-in with the same contract in tests. */
export interface StateMachine {
  step(event: AgentEvent, now: Millis): Effect[]
  nextDeadline(): { readonly at: Millis; readonly reason: string }
}

export interface EventLoopOptions {
  readonly machine: StateMachine
  readonly clock: Clock
  /** Schedules a callback after all work that is already queued. Defaults to `queueMicrotask`. */
  readonly defer?: (callback: () => void) => void
  /**
   * Starts, in order, the effects that the state machine produced for one batch of events. Their results come back as
   * new events.
   */
  readonly perform: (effects: readonly Effect[]) => void
  /** Called if the state machine or an effect throws. The loop runs nothing after that. */
  readonly onError: (error: unknown) => void
}

/**
 * Guards against an endless timer loop. If a deadline is still due after this many consecutive steps, the state machine
 * has a bug, and the event loop fails.
 */
const deadlineStepsMax = 100

export class EventLoop {
  readonly #options: EventLoopOptions
  /** The event queue. It needs no limit, because each source limits or coalesces its own events. */
  #queue: AgentEvent[] = []
  #state: 'idle' | 'busy' | 'closed' = 'idle'
  #cancelTimer: () => void = () => undefined
  #timerDueAt: Millis = Number.POSITIVE_INFINITY

  constructor(options: EventLoopOptions) {
    this.#options = options
  }

  get isClosed(): boolean {
    return this.#state === 'closed'
  }

  push(event: AgentEvent): void {
    if (this.#state === 'closed') return
    this.#queue.push(event)
    // Process the queue a moment later, so that events that arrive together form one batch. The deadline timer is then
    // set only once for the whole batch.
    this.#scheduleDrain()
  }

  close(): void {
    this.#state = 'closed'
    this.#queue = []
    this.#cancelTimer()
  }

  #scheduleDrain(): void {
    if (this.#state !== 'idle') return
    this.#state = 'busy'
    const { defer = queueMicrotask } = this.#options
    defer(() => this.#drain())
  }

  #drain(): void {
    if (this.#state === 'closed') return
    try {
      this.#options.perform(this.#stepAll())
    } catch (error) {
      this.close()
      return this.#options.onError(error)
    }
    if (this.isClosed) return
    this.#state = 'idle'
    if (this.#queue.length > 0) this.#scheduleDrain()
    else this.#armTimer()
  }

  #stepAll(): Effect[] {
    const { machine, clock } = this.#options
    const effects: Effect[] = []
    for (const event of this.#queue.splice(0)) effects.push(...machine.step(event, clock.now()))
    // Read the time only once, so that deadlines that fall due during this loop wait for the next timer. That lets
    // pending I/O run in between.
    const now = clock.now()
    for (let steps = 0; machine.nextDeadline().at <= now; steps += 1) {
      const { reason } = machine.nextDeadline()
      invariant(steps < deadlineStepsMax, `a due deadline is satisfied: ${reason}`)
      effects.push(...machine.step({ type: 'deadline' }, now))
    }
    return effects
  }

  #armTimer(): void {
    const { machine, clock } = this.#options
    const { at } = machine.nextDeadline()
    if (at === this.#timerDueAt) return
    this.#cancelTimer()
    this.#timerDueAt = at
    if (!Number.isFinite(at)) return
    this.#cancelTimer = clock.schedule(at, () => {
      this.#timerDueAt = Number.POSITIVE_INFINITY
      this.#scheduleDrain()
    })
  }
}
