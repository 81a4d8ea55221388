/** Names the lists that network policy publishes. Every process loads this file, so their code is elsewhere. */

import { type NodeRecord, publishesContainerList } from '../../../core/records/record.ts'

/**
 * The projects, names and networks of a node's containers. The list's name shows the node's setting `isolate`, and a
 * node with `off` has neither.
 */
export const memberListNames = { projects: 'members', declared: 'declared' } as const

/** The names that a node's containers admit, with `isolate: declared`. */
export const admittedListName = 'admitted'

/** True if the node has the setting `isolate: projects`, even if that still waits for other nodes. */
export const asksForProjects = (record: NodeRecord): boolean =>
  publishesContainerList(record, memberListNames.projects)
