/** Runs every attack of simulations/hostile that uses malformed bytes, streams or connections. */

import { registerAttackTests } from './attacks.ts'

registerAttackTests('transport')
