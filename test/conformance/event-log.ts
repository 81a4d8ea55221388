/** Records kernel events, and lets a test wait for a specific event without polling. */

import type { KernelChange } from '../../src/core/kernel/route.ts'
import type { KernelEvent } from '../../src/ports/kernel.ts'

const deadlineMs = 60_000

export class EventLog {
  readonly events: KernelEvent[] = []
  #wake: (() => void)[] = []

  readonly deliver = (event: KernelEvent): void => {
    this.events.push(event)
    const wake = this.#wake
    this.#wake = []
    for (const resolve of wake) resolve()
  }

  get changes(): KernelChange[] {
    return this.events.flatMap((event) => (event.type === 'kernel-changed' ? event.changes : []))
  }

  /** Forgets earlier events, so that the next wait is for a new one. */
  clear(): void {
    this.events.length = 0
  }

  /** Returns the first recorded change that matches `wanted`, waiting for it if necessary. */
  change(what: string, wanted: (change: KernelChange) => boolean): Promise<KernelChange> {
    return this.#first(what, () => this.changes.find(wanted))
  }

  event(what: string, wanted: (event: KernelEvent) => boolean): Promise<KernelEvent> {
    return this.#first(what, () => this.events.find(wanted))
  }

  async #first<T>(what: string, find: () => T | undefined): Promise<T> {
    const expired = AbortSignal.timeout(deadlineMs)
    for (;;) {
      const found = find()
      if (found !== undefined) return found
      await new Promise<void>((resolve, reject) => {
        const fail = () => reject(new Error(`no event within ${deadlineMs} ms: ${what}`))
        if (expired.aborted) return fail()
        expired.addEventListener('abort', fail, { once: true })
        this.#wake.push(() => {
          expired.removeEventListener('abort', fail)
          resolve()
        })
      })
    }
  }
}
