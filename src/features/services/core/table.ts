/**
 * Declares the nftables tables for services. Every process loads this file, so the code that builds the rules is kept
 * elsewhere.
 */

import type { TableContents, TableDefinition } from '../../../core/kernel/tables/table.ts'

/** `revision` must be the first property, so that comparing two different states stops before the large `contents`. */
export interface RevisionedTableState {
  readonly revision: number
  readonly contents: TableContents
}

export const servicesTable: TableDefinition<RevisionedTableState> = {
  name: 'services',
  suffix: '-services',
  part: 'service addresses',
  frames: 'bridge',
  isUrgent: true,
  contents: ({ contents }) => contents,
}

export const lanTable: TableDefinition<RevisionedTableState> = {
  name: 'lan',
  suffix: '-lan',
  part: 'LAN addresses',
  frames: 'arp',
  contents: ({ contents }) => contents,
}
