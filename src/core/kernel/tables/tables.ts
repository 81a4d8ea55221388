/** The nftables tables of the agent itself, without those of features. */

import { activityTable } from './activity.ts'
import { guardTable, type TunnelGuard } from './guard.ts'
import { type KillSwitch, killSwitchTable } from './kill-switch.ts'
import { type Masquerade, masqueradeTable } from './masquerade.ts'
import type { Table } from './table.ts'

export const baseTables: readonly Table[] = [
  masqueradeTable,
  guardTable,
  killSwitchTable,
  activityTable,
]

/** The tables that `starling explain` reads, as they were last written. */
export interface OwnTables {
  readonly masquerade?: Masquerade | undefined
  readonly guard?: TunnelGuard | undefined
  readonly killSwitch?: KillSwitch | undefined
}
