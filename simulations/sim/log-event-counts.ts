/** Counts the agents' log events (notes) by code. */

import type { LogNote } from '../../src/core/vocabulary/note.ts'

export class LogEventCounts {
  readonly #counts: Map<LogNote['code'], number>

  constructor(codes: readonly LogNote['code'][]) {
    this.#counts = new Map(codes.map((code) => [code, 0]))
  }

  count({ code }: LogNote): void {
    const before = this.#counts.get(code)
    if (before !== undefined) this.#counts.set(code, before + 1)
  }

  countOf(code: LogNote['code']): number {
    return this.#counts.get(code) ?? 0
  }
}
