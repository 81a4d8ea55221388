/** Records kernel events, and lets a test wait for a specific event without polling. */

import type { KernelChange } from '../../src/core/kernel/route.ts'
import type { KernelEvent } from '../../src/ports/kernel.ts'

const timeoutMs = 60_000

export class EventLog {
  readonly events: KernelEvent[] = []
  #waiters: (() => void)[] = []

  readonly deliver = (event: KernelEvent): void => {
    this.events.push(event)
    const wake = this.#waiters
    this.#waiters = []
    for (const resolve of wake) resolve()
  }

  get changes(): KernelChange[] {
    return this.events.flatMap((event) => (event.type === 'kernel-changed' ? event.changes : []))
  }

  /** Forgets earlier events, so that the next wait is for a new one. */
  clear(): void {
    this.events.length = 0
  }

  /** Returns the first recorded change that matches `matches`, waiting for it if necessary. */
  waitForChange(what: string, matches: (change: KernelChange) => boolean): Promise<KernelChange> {
    return this.#waitUntilFound(what, () => this.changes.find(matches))
  }

  waitForEvent(what: string, matches: (event: KernelEvent) => boolean): Promise<KernelEvent> {
    return this.#waitUntilFound(what, () => this.events.find(matches))
  }

  async #waitUntilFound<T>(what: string, find: () => T | undefined): Promise<T> {
    const expired = AbortSignal.timeout(timeoutMs)
    for (;;) {
      const found = find()
      if (found !== undefined) return found
      await new Promise<void>((resolve, reject) => {
        const fail = () => reject(new Error(`no event within ${timeoutMs} ms: ${what}`))
        if (expired.aborted) return fail()
        expired.addEventListener('abort', fail, { once: true })
        this.#waiters.push(() => {
          expired.removeEventListener('abort', fail)
          resolve()
        })
      })
    }
  }
}
