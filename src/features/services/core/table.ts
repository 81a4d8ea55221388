/** Declares the table of service addresses. Every process loads this file, so the rules are written elsewhere. */

import type { Table, TableContents } from '../../../core/kernel/tables/table.ts'

/** The revision comes first, so that a comparison of two states ends before it reaches their elements. */
export interface ServicesState {
  readonly revision: number
  readonly contents: TableContents
}

export const servicesTable: Table<ServicesState> = {
  name: 'services',
  suffix: '-services',
  part: 'service addresses',
  hasFrames: true,
  isUrgent: true,
  contents: ({ contents }) => contents,
}
