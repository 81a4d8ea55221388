/** Declares the member list. Every process loads this file, so the code that builds the list is in member-list.ts. */

import type { LegacyListField } from '../../../core/records/record.ts'

/** A node has this list if it isolates projects. */
export const legacyMemberListField: LegacyListField = { name: 'members', bytesMax: 20_480 }
