/** Retries dialling tasks with backoff: immediately at first, then at growing intervals of up to 10 s. */

import { backoffMs, dialBackoff } from '../../core/step/backoff.ts'
import type { Millis, Rng } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'

export interface RedialTask {
  readonly key: string
  /** The delay before the task runs again after a success. Infinity means that only `wake` restarts the task. */
  readonly restMs: number
  /** Makes one attempt to connect to this task's peers. Resolves with true if none is left to dial. Never rejects. */
  attempt(): Promise<boolean>
}

interface TaskState {
  readonly task: RedialTask
  failures: number
  dueAt: Millis
  running: boolean
  /** True if `wake` was called while a dial attempt was running. That attempt's result is then outdated. */
  woken: boolean
}

/**
 * A connection that lasts less than this counts as a failure. Otherwise a peer that disconnects immediately would be
 * dialled in a tight loop.
 */
const livedMsMin = 10_000

export class RedialScheduler {
  readonly #clock: Clock
  readonly #rng: Rng
  readonly #tasks = new Map<string, TaskState>()
  #cancel: (() => void) | undefined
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
    this.#tasks.set(task.key, { task, failures: 0, dueAt, running: false, woken: false })
    this.#arm()
  }

  remove(key: string): void {
    this.#tasks.delete(key)
  }

  /** Called when a connection was lost after `livedMs`. The next attempt comes after `pauseMs` at the earliest. */
  wake(key: string, { livedMs, pauseMs }: { livedMs: number; pauseMs: number }): void {
    const standing = this.#tasks.get(key)
    if (!standing) return
    standing.failures = livedMs >= livedMsMin ? 0 : standing.failures + 1
    standing.woken = standing.running
    const dueAt = this.#clock.now() + Math.max(pauseMs, this.#backoffMs(standing.failures))
    standing.dueAt = Math.min(standing.dueAt, dueAt)
    this.#arm()
  }

  stop(): void {
    this.#stopped = true
    this.#cancel?.()
    this.#tasks.clear()
  }

  #arm(): void {
    this.#cancel?.()
    if (this.#stopped) return
    let earliest = Number.POSITIVE_INFINITY
    for (const { running, dueAt } of this.#tasks.values()) {
      if (!running) earliest = Math.min(earliest, dueAt)
    }
    this.#cancel = Number.isFinite(earliest)
      ? this.#clock.schedule(earliest, () => this.#run())
      : undefined
  }

  #run(): void {
    const now = this.#clock.now()
    for (const standing of this.#tasks.values()) {
      if (!standing.running && standing.dueAt <= now) void this.#try(standing)
    }
    this.#arm()
  }

  async #try(standing: TaskState): Promise<void> {
    standing.running = true
    standing.woken = false
    standing.dueAt = Number.POSITIVE_INFINITY
    const done = await standing.task.attempt()
    standing.running = false
    const now = this.#clock.now()
    if (done && !standing.woken) {
      standing.dueAt = now + standing.task.restMs
    } else {
      if (!done) standing.failures += 1
      standing.dueAt = Math.min(standing.dueAt, now + this.#backoffMs(standing.failures))
    }
    this.#arm()
  }

  #backoffMs(failures: number): number {
    return backoffMs(dialBackoff, failures, this.#rng)
  }
}
