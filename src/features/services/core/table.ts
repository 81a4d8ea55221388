/**
 * Declares the nftables tables for services. Every process loads this file, so the rule builders are in other files,
 * which are loaded only when needed.
 */

import type { NftTableContents, NftTableDefinition } from '../../../core/kernel/tables/table.ts'
import { tunnelGuardTable } from '../../../core/kernel/tables/tunnel-guard.ts'

/**
 * An nftables table's desired state. `revision` must be the first property, so that a deep comparison finds a
 * difference before it reaches the large `contents`.
 */
export interface TableContentsWithRevision {
  readonly revision: number
  readonly contents: NftTableContents
}

export const servicesTable: NftTableDefinition<TableContentsWithRevision> = {
  name: 'services',
  suffix: '-services',
  part: 'service addresses',
  frames: 'bridge',
  isUrgent: true,
  carrier: tunnelGuardTable,
  contents: ({ contents }) => contents,
}

export const lanAddressTable: NftTableDefinition<TableContentsWithRevision> = {
  name: 'lan',
  suffix: '-lan',
  part: 'LAN addresses',
  frames: 'arp',
  contents: ({ contents }) => contents,
}
