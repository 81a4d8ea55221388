/** The fields that network policy adds to a node's record. */

import type { Extension } from '../../../core/records/record.ts'

/** Its containers by project and name, in the format of `member-list.ts`. Absent unless it isolates projects. */
export const membersField: Extension = { name: 'members', bytesMax: 20_480 }

/** The Pods at those of its addresses that the API server may show wrongly, in the format of `pod-list.ts`. */
export const podsField: Extension = { name: 'pods', bytesMax: 16_384 }
