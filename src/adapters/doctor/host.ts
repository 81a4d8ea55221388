/** Reads what this process may do. */

import { existsSync } from 'node:fs'
import { hasNetAdmin } from '../host/abilities.ts'
import { type Fact, known, unknown } from './fact.ts'

export const readNetAdmin = async (): Promise<Fact<boolean>> =>
  existsSync('/proc/self/status')
    ? known(hasNetAdmin())
    : unknown('/proc does not show capabilities', 'mount /proc')
