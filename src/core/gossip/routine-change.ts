/** Tells which changes to a record are routine. A node stays converged while such a change spreads. */

import { isSameApartFromLists, type NodeRecord, recordUnlessTombstone } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'

/**
 * True if only container lists have changed, or failure reports that no longer count. Watchers withdraw such reports
 * several seconds after a host has returned or gone, when the cluster has long agreed again.
 */
export function isRoutineChange({ before, after }: RecordChange, records: RecordMap): boolean {
  const was = recordUnlessTombstone(before)
  const is = recordUnlessTombstone(after)
  if (!was || !is) return false
  const withoutObsoleteReports = (record: NodeRecord): NodeRecord => ({
    ...record,
    observed: record.observed.filter(({ node, incarnation }) => {
      const current = records.record(node)?.version.incarnation
      return current !== undefined && current <= incarnation
    }),
  })
  return isSameApartFromLists(withoutObsoleteReports(was), withoutObsoleteReports(is))
}
