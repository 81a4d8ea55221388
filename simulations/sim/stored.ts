/** Reads what a simulated host has on its disk. */

import type { Lease } from '../../src/core/addresses/lease.ts'
import { isRecord, type NodeRecord, type SignedEntry } from '../../src/core/records/record.ts'
import type { SimulatedHost } from './host.ts'

export function loadOwnSignedRecord(host: SimulatedHost): SignedEntry<NodeRecord> | undefined {
  const { entry } = host.store.load().own
  return entry && isRecord(entry) ? entry : undefined
}

export const loadOwnRecord = (host: SimulatedHost): NodeRecord | undefined =>
  loadOwnSignedRecord(host)?.body

/** Returns all records and tombstones on a host's disk, including its own. */
export function loadRecordsAndTombstones({ store }: SimulatedHost): SignedEntry[] {
  const { known, own } = store.load()
  return [...known.map(({ entry }) => entry), ...(own.entry ? [own.entry] : [])]
}

export function loadStoredLeases(host: SimulatedHost): readonly Lease[] {
  const { leases } = host.store.load()
  return typeof leases === 'string' ? [] : leases.leases
}
