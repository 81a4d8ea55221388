/** Declares the table of network policy. Every process loads this file, so the rules are written elsewhere. */

import type { Table, TableContents } from '../../../core/kernel/tables/table.ts'

/** The revision comes first, so that a comparison of two states ends before it reaches their elements. */
export interface PolicyState {
  readonly revision: number
  readonly contents: TableContents
}

export const policyTable: Table<PolicyState> = {
  name: 'policy',
  suffix: '-policy',
  part: 'network policy',
  frames: 'bridge',
  filtersBridge: true,
  contents: ({ contents }) => contents,
}
