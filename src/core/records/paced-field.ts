/** Publishes a list that follows this host's containers, no faster than the cluster can take it. */

import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { type Extension, extensionOf } from './record.ts'
import type { RecordMap } from './record-map.ts'

/** A container's changes often come in several steps. */
const gatherMs = 10
/** This many changes are published at once. Later ones are spaced. */
const burst = { urgent: 5, 'can-wait': 2 }

export class PacedField {
  /** The value for this node's next record. */
  text = ''
  readonly #context: Context
  readonly #records: RecordMap
  readonly #field: Extension
  readonly #spacingMs: () => Millis
  readonly #timer: Timer
  /** When the whole burst is available again. */
  #restedAt: Millis = Number.NEGATIVE_INFINITY

  constructor(
    context: Context,
    records: RecordMap,
    { field, spacingMs }: { readonly field: Extension; readonly spacingMs: () => Millis },
  ) {
    this.#context = context
    this.#records = records
    this.#field = field
    this.#spacingMs = spacingMs
    this.#timer = context.timer(field.name, () => this.#publish())
  }

  /**
   * Takes the first lines that fit into a record, and returns how many are left out. A change that `can-wait` leaves
   * most of the burst to later ones.
   */
  set(lines: readonly string[], urgency: keyof typeof burst = 'urgent'): number {
    const { now, isReady } = this.#context
    let bytes = -1
    const fitting = lines.filter((line) => {
      // No character that is not ASCII takes more than three bytes.
      bytes += line.length + 2 * line.replace(/\p{ASCII}+/gu, '').length + 1
      return bytes <= this.#field.bytesMax
    })
    const before = this.text
    this.text = fitting.join('\n')
    if (this.text !== before && isReady)
      this.#timer.dueBy(
        Math.max(now + gatherMs, this.#restedAt - (burst[urgency] - 1) * this.#spacingMs()),
      )
    return lines.length - fitting.length
  }

  /** Asks for a new record, unless another change has taken the list along. */
  #publish(): void {
    const { config, now } = this.#context
    if ((extensionOf(this.#records.record(config.self), this.#field) ?? '') === this.text) return
    this.#restedAt = Math.max(now, this.#restedAt) + this.#spacingMs()
    this.#context.wake('record')
  }
}
