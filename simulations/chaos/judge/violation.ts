/** A violation found by a checker. */

import type { Millis } from '../../../src/core/step/rng.ts'

export type Checker =
  | 'echo'
  | 'responder'
  | 'source'
  | 'stream'
  | 'probe'
  | 'leak'
  | 'plaintext'
  | 'right'
  | 'quiet'
  | 'witness'
  | 'observed'
  | 'subnet'
  | 'incarnation'
  | 'stranger'
  | 'own-subnet'
  | 'alien'
  | 'lease'
  | 'crash'
  | 'memory'
  | 'descriptors'
  | 'chatter'
  | 'error'

export interface Violation {
  readonly checker: Checker
  readonly what: string
  /** Undefined if it has no specific time. */
  readonly atMs: Millis | undefined
  /** The round in which it was found. The judge derives it from `atMs` if a checker names none. */
  readonly round?: number | undefined
  readonly hosts: readonly number[]
}
