/** Remembers our own writes until the monitor has seen them, to recognize notifications that are older than a write. */

import { keyText } from '../../core/kernel/kernel-routes.ts'
import type { KernelRoute } from '../../core/kernel/route.ts'
import type { WriteOutcome } from './route-writer.ts'

/** Reached only while the monitor is paused. The oldest writes are then forgotten, which `knowsSince` reports. */
const resultsMax = 65_536

type Writes = Pick<WriteOutcome, 'firstSeq' | 'results'>

interface Entry extends Writes {
  readonly lastSeq: number
  /** The last successful write of each key. Created on first use, which is rare. */
  index: Map<string, { readonly seq: number; readonly added: boolean }> | undefined
}

export class Ledger {
  #entries: Entry[] = []
  #count = 0
  /** Number of the last write that was forgotten too early. */
  #forgotten: number | undefined

  record({ firstSeq, results }: Writes): void {
    const lastSeq = (firstSeq + results.length - 1) >>> 0
    this.#entries.push({ firstSeq, results, lastSeq, index: undefined })
    this.#count += results.length
    while (this.#count > resultsMax && this.#entries.length > 1) this.#forget()
  }

  /** Called when the monitor has seen our write with this number, and thus all earlier ones. */
  seen(seq: number): void {
    while (this.#entries[0] && !isBefore(seq, this.#entries[0].lastSeq)) this.#drop()
    if (this.#forgotten !== undefined && !isBefore(seq, this.#forgotten))
      this.#forgotten = undefined
  }

  /** Forgets everything, because the monitor may have missed some of it. */
  distrust(): void {
    while (this.#entries.length > 0) this.#forget()
  }

  get unseen(): number {
    return this.#count
  }

  /** True if all writes since `seq` are remembered, so that `supersedes` is reliable. */
  knowsSince(seq: number): boolean {
    return this.#forgotten === undefined || !isBefore(seq, this.#forgotten)
  }

  /**
   * True if the notification is outdated by one of our writes after `seq`. A successful add found the key free, and a
   * removal ends only owned routes.
   */
  supersedes(route: KernelRoute, seq: number): boolean {
    for (const entry of this.#entries) {
      if (!isBefore(seq, entry.lastSeq)) continue
      entry.index ??= indexOf(entry)
      const write = entry.index.get(keyText(route))
      if (write && isBefore(seq, write.seq) && (write.added || route.owned)) return true
    }
    return false
  }

  #forget(): void {
    this.#forgotten = this.#entries[0]?.lastSeq
    this.#drop()
  }

  #drop(): void {
    this.#count -= this.#entries.shift()?.results.length ?? 0
  }
}

function indexOf({ firstSeq, results }: Writes): Exclude<Entry['index'], undefined> {
  const index = new Map<string, { seq: number; added: boolean }>()
  for (const [position, { change, outcome }] of results.entries()) {
    if (outcome !== 'done') continue
    const seq = (firstSeq + position) >>> 0
    index.set(keyText(change.key), { seq, added: change.type === 'add' })
  }
  return index
}

/** Sequence numbers wrap around. */
const isBefore = (a: number, b: number): boolean => ((a - b) | 0) < 0
