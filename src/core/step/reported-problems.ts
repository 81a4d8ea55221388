/** Keeps the lasting conditions that adapters report. */

import type { Trouble } from '../event.ts'
import type { Context } from './context.ts'

export class Troubles {
  readonly #context: Context
  readonly #matters: (trouble: Trouble) => boolean
  readonly #active = new Map<string, Trouble>()

  /** `matters` is false for a condition that does no harm at present. */
  constructor(context: Context, matters: (trouble: Trouble) => boolean) {
    this.#context = context
    this.#matters = matters
  }

  of(...codes: readonly Trouble['code'][]): Trouble[] {
    return [...this.#active.values()].filter(({ code }) => codes.includes(code))
  }

  reported(trouble: Trouble): void {
    const { active, code, subject } = trouble
    const topic = `${code}/${subject}`
    this.#report(topic, trouble)
    if (active) this.#active.set(topic, trouble)
    else if (this.#active.delete(topic))
      this.#context.note({ code: 'trouble-over', was: code, subject })
  }

  /** Called when other conditions may matter than before. */
  review(): void {
    for (const [topic, trouble] of this.#active) this.#report(topic, trouble)
  }

  #report(topic: string, trouble: Trouble): void {
    const { active, ...problem } = trouble
    this.#context.report(topic, active && this.#matters(trouble) && problem)
  }
}
