/**
 * Declares the nftables tables for services. Every process loads this file, so the code that builds the rules is kept
 * elsewhere.
 */

import type { Table, TableContents } from '../../../core/kernel/tables/table.ts'

/** `revision` must be the first property, so that comparing two different states stops before the large `contents`. */
export interface TableState {
  readonly revision: number
  readonly contents: TableContents
}

export const servicesTable: Table<TableState> = {
  name: 'services',
  suffix: '-services',
  part: 'service addresses',
  frames: 'bridge',
  isUrgent: true,
  contents: ({ contents }) => contents,
}

export const lanTable: Table<TableState> = {
  name: 'lan',
  suffix: '-lan',
  part: 'LAN addresses',
  frames: 'arp',
  contents: ({ contents }) => contents,
}
