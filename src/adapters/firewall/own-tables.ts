/** Lists all nftables tables that an agent can create, including those of disabled features. */

import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import { baseNftTables } from '../../core/kernel/tables/tables.ts'

export interface FeatureWithNftTables {
  /** The feature's tables. They are removed while the feature is disabled, and by `starling down`. */
  readonly tables?: readonly NftTableDefinition[]
}

export const listOwnNftTables = (
  features: readonly FeatureWithNftTables[],
): readonly NftTableDefinition[] => [
  ...baseNftTables,
  ...features.flatMap(({ tables = [] }) => tables),
]

/** True for a table of any agent on this host. Those tables are large, and their effect is known. */
export function isStarlingTable(name: string, ownTables: readonly NftTableDefinition[]): boolean {
  const suffix = /^starling(?:-\d+)?(.*)$/.exec(name)?.[1]
  return ownTables.some((table) => table.suffix === suffix)
}
