/**
 * Declares the nftables table of the fast path. Every process loads this file, so the rule builder is in another file,
 * which is loaded only when needed.
 */

import type { NftTableContents, NftTableDefinition } from '../../../core/kernel/tables/table.ts'

export const fastPathTable: NftTableDefinition<NftTableContents> = {
  name: 'fastPath',
  suffix: '-fast',
  part: 'fast path',
  hasOwner: true,
  contents: (contents) => contents,
}
