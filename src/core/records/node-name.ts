/** Fits names of up to 253 characters, which Kubernetes allows, into a record. */

import { fnv1a } from './digest.ts'
import { recordLimits } from './record.ts'

/** A longer name keeps its start, and ends in a hash of the whole. */
export function nodeNameOf(name: string): string {
  if (name.length <= recordLimits.nameLength) return name
  const end = `-${fnv1a(name, 0x811c9dc5).toString(16).padStart(8, '0')}`
  return name.slice(0, recordLimits.nameLength - end.length) + end
}
