/** The nftables tables of the agent itself, without those of features. */

import { activityTable } from './activity.ts'
import { type TunnelGuard, tunnelGuardTable } from './guard.ts'
import { type KillSwitch, killSwitchTable } from './kill-switch.ts'
import { type MasqueradeState, masqueradeTable } from './masquerade.ts'
import type { TableDefinition } from './table.ts'

export const baseTables: readonly TableDefinition[] = [
  masqueradeTable,
  tunnelGuardTable,
  killSwitchTable,
  activityTable,
]

/** The tables that `starling explain` reads, as they were last written. */
export interface OwnTables {
  readonly masquerade?: MasqueradeState | undefined
  readonly guard?: TunnelGuard | undefined
  readonly killSwitch?: KillSwitch | undefined
}
