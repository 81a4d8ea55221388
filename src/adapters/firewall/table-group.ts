/** The interface of a group of tables whose contents depend on each other. */

import type { NftTableContents, NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { TableWriteOutcome } from './managed-nft-table.ts'

export interface TableWriteOptions {
  readonly isResync?: boolean
}

/** Writes a table after its earlier writes, and only then asks for the contents. Without contents, it does nothing. */
export type WriteTable = (
  table: NftTableDefinition,
  contentsNow: (state: { readonly needsRepair: boolean }) => NftTableContents | undefined,
  options?: TableWriteOptions,
) => Promise<TableWriteOutcome>

export interface TableGroup {
  includes(table: NftTableDefinition): boolean
  reconcile(
    table: NftTableDefinition,
    contents: NftTableContents,
    options?: TableWriteOptions,
  ): Promise<TableWriteOutcome>
  /** Makes the other tables do without this one. */
  release(table: NftTableDefinition): Promise<void>
}
