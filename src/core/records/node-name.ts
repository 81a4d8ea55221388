/** Fits names of up to 253 characters, which Kubernetes allows, into a record. */

import { mixedHash } from '../text/fnv1a.ts'
import { recordLimits } from './record.ts'

/** A longer name keeps its start, and ends in a hash of the whole. */
export function nodeNameOf(name: string): string {
  if (name.length <= recordLimits.nameLength) return name
  const end = `-${mixedHash(name).toString(16).padStart(8, '0')}`
  return name.slice(0, recordLimits.nameLength - end.length) + end
}
