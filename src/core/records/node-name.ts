/**
 * Shortens node names to the length that a node's record allows. Kubernetes node names can have up to 253 characters.
 */

import { fnv1aWithFinalizer } from '../text/fnv1a.ts'
import { recordLimits } from './record.ts'

/** Truncates a name that is too long, and appends a hash of the full name. */
export function shortenNodeName(name: string): string {
  if (name.length <= recordLimits.nameLength) return name
  const end = `-${fnv1aWithFinalizer(name).toString(16).padStart(8, '0')}`
  return name.slice(0, recordLimits.nameLength - end.length) + end
}
