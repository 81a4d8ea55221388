/** Builds the log of a chaos run with one fault, for tests of the checkers. */

import type { ChaosLogLine } from '../../../simulations/chaos/evaluation/log-line.ts'
import type { FaultName } from '../../../simulations/chaos/plan/catalogue.ts'

/**
 * Returns the log of a run with four hosts. The fault starts on `hosts` at 10 s, takes effect at 11 s and ends at 10 s
 * + `forMs`. `witnessed` is how often its effect was observed.
 */
export function makeLogWithOneFault(
  name: FaultName,
  { hosts, forMs, witnessed = 1 }: { hosts: readonly number[]; forMs: number; witnessed?: number },
): ChaosLogLine[] {
  const fault = { id: 1, name, atMs: 0, forMs, hosts, share: 0.5 }
  const rounds = [{ number: 1, forMs, faults: [fault] }]
  const witness = { what: 'bites', count: witnessed }
  const repairedAtMs = 10_000 + forMs
  return [
    {
      type: 'run',
      schedule: { seed: 1, hosts: 4, durationMs: 60_000, scenario: 'everything', drawn: 1, rounds },
    },
    { type: 'free', prefix: '172.31.248.0/22' },
    { type: 'round', number: 1, atMs: 10_000 },
    { type: 'begun', fault: 1, atMs: 10_000, bittenAtMs: 11_000 },
    { type: 'mended', fault: 1, sinceMs: repairedAtMs, atMs: repairedAtMs, witness },
  ]
}
