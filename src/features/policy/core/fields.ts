/** Declares the list of members. Every process loads this file, so its lines are written elsewhere. */

import type { Extension } from '../../../core/records/record.ts'

/** A node has this list if it isolates projects. */
export const membersField: Extension = { name: 'members', bytesMax: 20_480 }
