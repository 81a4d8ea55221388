/** Plays a short run of chaos in a cluster that requires encryption. */

import { test } from 'node:test'
import { playChaos } from './run-chaos.ts'

test('four hosts recover from each fault, and send nothing in plaintext', () =>
  playChaos('--scenario encryption --hosts 4 --duration 30 --seed 11'))
