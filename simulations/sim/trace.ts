/** Hashes the trace lines of a simulation run. Two runs with the same hash were identical. */

import { createHash } from 'node:crypto'

export class Trace {
  readonly #hash = createHash('sha256')
  readonly #listener: (line: string) => void
  #lineCount = 0
  #buffered = ''

  constructor(listener: (line: string) => void = () => undefined) {
    this.#listener = listener
  }

  get lineCount(): number {
    return this.#lineCount
  }

  add(line: string): void {
    this.#lineCount += 1
    this.#buffered += line
    this.#buffered += '\n'
    if (this.#buffered.length > 65_536) this.#flush()
    this.#listener(line)
  }

  /** The hash of all lines added so far. */
  get hash(): string {
    this.#flush()
    return this.#hash.copy().digest('hex')
  }

  #flush(): void {
    this.#hash.update(this.#buffered)
    this.#buffered = ''
  }
}
