/** Retries failed dials with backoff: immediately at first, then at growing intervals of up to 10 s. */

import { backoffMs, dialBackoff } from '../../core/step/backoff.ts'
import type { Millis, Rng } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'

export interface RedialTask {
  readonly key: string
  /** The delay before the task runs again after a success. Infinity means that only `wake` restarts the task. */
  readonly repeatAfterMs: number
  /** Makes one attempt to connect to this task's peers. Resolves with true if none is left to dial. Never rejects. */
  attempt(): Promise<boolean>
}

interface TaskState {
  readonly task: RedialTask
  failures: number
  dueAt: Millis
  running: boolean
  /** True if `wake` was called while a dial attempt was running. That attempt's result is then outdated. */
  wasWokenWhileRunning: boolean
}

/**
 * A connection that lasts less than this counts as a failure. Otherwise a peer that disconnects immediately would be
 * dialled in a tight loop.
 */
const stableConnectionMs = 10_000

export class RedialScheduler {
  readonly #clock: Clock
  readonly #rng: Rng
  readonly #tasks = new Map<string, TaskState>()
  #cancelTimer: (() => void) | undefined
  #stopped = false

  constructor(clock: Clock, rng: Rng) {
    this.#clock = clock
    this.#rng = rng
  }

  /**
   * Adds a task and starts its first attempt immediately. Replaces any task with the same key, and resets the backoff.
   */
  add(task: RedialTask): void {
    const dueAt = this.#clock.now()
    this.#tasks.set(task.key, {
      task,
      failures: 0,
      dueAt,
      running: false,
      wasWokenWhileRunning: false,
    })
    this.#armTimer()
  }

  remove(key: string): void {
    this.#tasks.delete(key)
  }

  /** Called when a connection was lost after `livedMs`. The next attempt comes after `pauseMs` at the earliest. */
  wake(key: string, { livedMs, pauseMs }: { livedMs: number; pauseMs: number }): void {
    const state = this.#tasks.get(key)
    if (!state) return
    state.failures = livedMs >= stableConnectionMs ? 0 : state.failures + 1
    state.wasWokenWhileRunning = state.running
    const dueAt = this.#clock.now() + Math.max(pauseMs, this.#backoffMs(state.failures))
    state.dueAt = Math.min(state.dueAt, dueAt)
    this.#armTimer()
  }

  stop(): void {
    this.#stopped = true
    this.#cancelTimer?.()
    this.#tasks.clear()
  }

  #armTimer(): void {
    this.#cancelTimer?.()
    if (this.#stopped) return
    let earliest = Number.POSITIVE_INFINITY
    for (const { running, dueAt } of this.#tasks.values()) {
      if (!running) earliest = Math.min(earliest, dueAt)
    }
    this.#cancelTimer = Number.isFinite(earliest)
      ? this.#clock.schedule(earliest, () => this.#runDueTasks())
      : undefined
  }

  #runDueTasks(): void {
    const now = this.#clock.now()
    for (const state of this.#tasks.values()) {
      if (!state.running && state.dueAt <= now) void this.#runAttempt(state)
    }
    this.#armTimer()
  }

  async #runAttempt(state: TaskState): Promise<void> {
    state.running = true
    state.wasWokenWhileRunning = false
    state.dueAt = Number.POSITIVE_INFINITY
    const done = await state.task.attempt()
    state.running = false
    const now = this.#clock.now()
    if (done && !state.wasWokenWhileRunning) {
      state.dueAt = now + state.task.repeatAfterMs
    } else {
      if (!done) state.failures += 1
      state.dueAt = Math.min(state.dueAt, now + this.#backoffMs(state.failures))
    }
    this.#armTimer()
  }

  #backoffMs(failures: number): number {
    return backoffMs(dialBackoff, failures, this.#rng)
  }
}
