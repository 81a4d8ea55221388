/** Stands alone, so that a test which only needs this path depends on nothing else. */

import { join } from 'node:path'

export const projectRoot = join(import.meta.dirname, '..')
