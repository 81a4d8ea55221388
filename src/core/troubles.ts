/** Keeps the lasting conditions that adapters report. */

import type { Context } from './context.ts'
import type { Trouble } from './event.ts'

/** Delay between attempts, because nothing signals that the disk is writable again. */
const rememberAgainMs = 5_000

export class Troubles {
  readonly #context: Context
  readonly #active = new Map<string, Trouble>()

  constructor(context: Context) {
    this.#context = context
  }

  of(...codes: readonly Trouble['code'][]): Trouble[] {
    return [...this.#active.values()].filter(({ code }) => codes.includes(code))
  }

  reported(trouble: Trouble): void {
    const { active, ...problem } = trouble
    const { code, subject } = trouble
    const topic = `${code}/${subject}`
    this.#context.report(topic, active && problem)
    if (active && code === 'store-unwritable') this.#context.dueIn('remember', rememberAgainMs)
    if (active) this.#active.set(topic, trouble)
    else if (this.#active.delete(topic))
      this.#context.note({ code: 'trouble-over', was: code, subject })
  }
}
