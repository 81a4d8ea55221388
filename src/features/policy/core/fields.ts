/**
 * Declares the member list, in which a node publishes its containers' projects and names. Every process loads this
 * file, so it is kept small: the code that builds the list is in member-list.ts.
 */

import type { LegacyListField } from '../../../core/records/record.ts'

/** The name and size limit of the member list. A node publishes this list if it isolates projects. */
export const legacyProjectMembersField: LegacyListField = { name: 'members', bytesMax: 20_480 }
