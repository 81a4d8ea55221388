/** Plays two minutes of chaos, whose faults are drawn from all kinds. */

import { test } from 'node:test'
import { playChaos } from './run-chaos.ts'

test('six hosts recover from each round of faults', () =>
  playChaos('--scenario everything --hosts 6 --duration 120 --seed 26'))
