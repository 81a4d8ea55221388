/**
 * Declares the member list, in which a node publishes its containers' projects and names. Every process loads this
 * file, so it is kept small: the code that builds the list is in member-list.ts.
 */

import type { LegacyRecordField } from '../../../core/records/record.ts'

/**
 * The legacy record field in which a node lists its containers by Compose project. Present only if the node has
 * isolation turned on.
 */
export const legacyMembersField: LegacyRecordField = { name: 'members', bytesMax: 20_480 }
