/** Declares the tables of service addresses. Every process loads this file, so the rules are written elsewhere. */

import type { Table, TableContents } from '../../../core/kernel/tables/table.ts'

/** The revision comes first, so that a comparison of two states ends before it reaches their elements. */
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
