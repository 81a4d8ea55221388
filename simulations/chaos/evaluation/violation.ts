/** A violation found by a checker. */

import type { Millis } from '../../../src/core/step/rng.ts'

export type CheckerName =
  // A packet was lost, or a TCP connection stalled for 1 s or broke, without a fault that explains it.
  | ('echo' | 'stream')
  // The wrong container answered, or the sender's address changed.
  | ('responder' | 'source')
  // A probe got no ICMP error, although its target was an unused address or a host that had been dead for 6 s.
  | 'probe'
  // `leak`: packets for pool addresses reached the LAN's gateway. `plaintext`: the switch saw a packet that should have
  // been encrypted.
  | ('leak' | 'plaintext')
  // `right`: the cluster did not reach the right state in time.
  // `observed`: the right state was never observed.
  // `quiet`: routes changed although no fault was injected.
  | ('right' | 'observed' | 'quiet')
  // Nothing witnessed the injected fault: it had no observable effect.
  | 'witness'
  // A node lost its subnet, or its incarnation number decreased.
  | ('subnet' | 'incarnation')
  // `stranger`: an agent added a route to an unclaimed subnet. `own-subnet`: it added a route to its own subnet.
  // `alien`: another program's route disappeared.
  | ('stranger' | 'own-subnet' | 'alien')
  // An agent forgot a leased address, still listed it after its release, or granted it twice.
  | 'lease'
  // An agent restarted, or logged an error, without a fault.
  | ('crash' | 'error')
  // `memory`: an agent used over 400 MB, or grew by 100 MB. `descriptors`: it had 600 open file descriptors.
  // `chatter`: it logged 1,000 events a minute.
  | ('memory' | 'descriptors' | 'chatter')

export interface ChaosViolation {
  readonly checker: CheckerName
  readonly what: string
  /** When the violation occurred, if it has a specific time. */
  readonly atMs: Millis | undefined
  /** The round in which the violation occurred. If a checker omits it, it is derived from `atMs`. */
  readonly round?: number | undefined
  readonly hosts: readonly number[]
}
