/**
 * Declares the nftables table for network policy. Every process loads this file, so the rule generator is in other
 * files, which are loaded only when needed.
 */

import type { NftTableContents, NftTableDefinition } from '../../../core/kernel/tables/table.ts'

/**
 * The table's desired state. `revision` comes first, so that a deep comparison finds a difference before it reaches the
 * large contents.
 */
export interface DesiredPolicyTable {
  readonly revision: number
  readonly contents: NftTableContents
}

export const policyTable: NftTableDefinition<DesiredPolicyTable> = {
  name: 'policy',
  suffix: '-policy',
  part: 'network policy',
  frames: 'bridge',
  filtersBridge: true,
  enforces: 'isolate',
  judgesConnections: true,
  contents: ({ contents }) => contents,
}
