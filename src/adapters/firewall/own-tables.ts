/** The nftables tables that an agent may have, whichever features are on. */

import type { Table } from '../../core/kernel/tables/table.ts'
import { baseTables } from '../../core/kernel/tables/tables.ts'

export interface FeatureTables {
  /** The agent removes them while the feature is off, and so does `starling down`. */
  readonly tables?: readonly Table[]
}

export const ownTablesOf = (features: readonly FeatureTables[]): readonly Table[] => [
  ...baseTables,
  ...features.flatMap(({ tables = [] }) => tables),
]

/** True for the tables of any agent on this host. They are large, and the agent knows what they do. */
export function isOwnTable(name: string, ownTables: readonly Table[]): boolean {
  const suffix = /^starling(?:-\d+)?(.*)$/.exec(name)?.[1]
  return ownTables.some((table) => table.suffix === suffix)
}
