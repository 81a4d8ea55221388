/** The core agent's nftables tables. Tables that belong to optional features are not included. */

import { trafficActivityTable } from './activity.ts'
import { type ForwardTableState, forwardTable } from './forward.ts'
import { type DesiredKillSwitchState, killSwitchTable } from './kill-switch.ts'
import { type DesiredMasqueradeState, masqueradeTable } from './masquerade.ts'
import type { NftTableDefinition } from './table.ts'
import { type TunnelGuardConfig, tunnelGuardTable } from './tunnel-guard.ts'

export const baseNftTables: readonly NftTableDefinition[] = [
  masqueradeTable,
  tunnelGuardTable,
  killSwitchTable,
  trafficActivityTable,
  forwardTable,
]

/**
 * The state that the agent last wrote to its nftables tables. Covers only the tables that `starling explain` needs.
 */
export interface LastWrittenNftTables {
  readonly masquerade?: DesiredMasqueradeState | undefined
  readonly forward?: ForwardTableState | undefined
  readonly guard?: TunnelGuardConfig | undefined
  readonly killSwitch?: DesiredKillSwitchState | undefined
}
