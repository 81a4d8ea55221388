/**
 * Locates libfaketime, which changes the clock of a single process. It is needed because containers share the machine's
 * wall clock.
 */

import { globSync } from 'node:fs'

/** Returns the path of libfaketime's shared library. Throws if it is not installed. */
export function findLibfaketime(): string {
  const [found] = globSync('/usr/lib/*/faketime/libfaketime.so.1')
  if (found === undefined) throw new Error('no libfaketime: npm run setup')
  return found
}
