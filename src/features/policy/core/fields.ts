/**
 * Declares the member list, in which a node publishes its containers' projects and names. Every process loads this
 * file, so it is kept small: the code that builds the list is in member-list.ts.
 */

import type { LegacyRecordField } from '../../../core/records/record.ts'

/**
 * The legacy record field that lists which of a node's containers belong to which project. A node publishes it if it
 * isolates projects from each other.
 */
export const legacyMembersField: LegacyRecordField = { name: 'members', bytesMax: 20_480 }
