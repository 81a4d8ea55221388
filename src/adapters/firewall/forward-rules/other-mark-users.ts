/** Looks for users of connection marks in the tables that cannot drop forwarded packets, and are otherwise not read. */

import type { Family } from '../../../core/ip/address.ts'
import { nftKeywordByFamily } from '../../../core/kernel/tables/table.ts'
import {
  dumpIptablesVariants,
  isUnreadableForIptables,
  readLegacyIptablesTableNames,
  tablesManagedByIptables,
} from '../iptables-variants.ts'
import { usesConnectionMark } from '../mark-use.ts'
import { type ListedChain, parseListing, seesFamily, tableOf } from '../nft-chains.ts'
import { runListing } from '../nft-listing.ts'

/** `chains` are those of the unread tables of nftables. Also true if a table cannot be read. */
export const mayOthersUseConnectionMarks = (
  chains: readonly ListedChain[],
  families: readonly Family[],
): Promise<boolean> => search(chains, families).catch(() => true)

async function search(chains: readonly ListedChain[], families: readonly Family[]) {
  const seen = chains.filter(
    ({ family }) => family === 'bridge' || families.some((v) => seesFamily(family, v)),
  )
  // kube-proxy's own table uses no connection marks, and can take megabytes.
  const tables = new Set(seen.filter(({ table }) => table !== 'kube-proxy').map(tableOf))
  for (const family of families)
    for (const table of ['nat', 'security'] as const) {
      const isLegacy = (await readLegacyIptablesTableNames(family)).includes(table)
      if (!isLegacy && !tables.has(`${nftKeywordByFamily[family]} ${table}`)) continue
      const { found, readError } = await dumpIptablesVariants(family, { table })
      if (readError || found.some(({ saveOutput }) => usesConnectionMark(saveOutput))) return true
      const readable = found.filter(({ saveOutput }) => !isUnreadableForIptables(saveOutput))
      for (const each of tablesManagedByIptables(readable)) tables.delete(each)
    }
  for (const table of tables) {
    const words = ['nft', '--json', 'list', 'table', ...table.split(' '), '--terse'] as const
    if (usesConnectionMark(JSON.stringify(parseListing(await runListing(words))))) return true
  }
  return false
}
