/** Runs every attack of simulations/hostile that uses well-formed messages. */

import { registerAttackTests } from './attacks.ts'

registerAttackTests('core')
