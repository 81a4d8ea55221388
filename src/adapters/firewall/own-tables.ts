/** The nftables tables that an agent may have, whichever features are on. */

import type { Table } from '../../core/kernel/tables/table.ts'
import { baseTables } from '../../core/kernel/tables/tables.ts'
import { features } from '../../features/features.ts'

export const ownTables: readonly Table[] = [
  ...baseTables,
  ...features.flatMap(({ tables = [] }) => tables),
]

/** True for the tables of any agent on this host. They are large, and the agent knows what they do. */
export function isOwnTable(name: string): boolean {
  const suffix = /^starling(?:-\d+)?(.*)$/.exec(name)?.[1]
  return ownTables.some((table) => table.suffix === suffix)
}
