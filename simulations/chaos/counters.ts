/** Adds a table of nftables rules to a namespace, and counts the packets that they match. */

import { runInNamespace } from '../lab/iproute.ts'

export interface NftCounters {
  /** The sum of all counters. */
  read(): Promise<number>
  /** Removes the nftables table that holds the counters, and resolves with their final sum. */
  remove(): Promise<number>
}

/**
 * Creates an nftables table with the packet-counting `rules`, and replaces the table if an earlier run left it behind.
 * `table` has the form "FAMILY NAME", and `hook` the form "HOOK priority NUMBER".
 */
export async function addNftCounters(
  namespace: string,
  { table, hook }: { readonly table: string; readonly hook: string },
  rules: readonly string[],
): Promise<NftCounters> {
  const nft = (script: string): Promise<string> => runInNamespace(namespace, 'nft', script)
  const chain = `chain counted { type filter hook ${hook}; ${rules.join('; ')}; }`
  await nft(`add table ${table}\ndelete table ${table}\ntable ${table} {\n${chain}\n}\n`)
  const read = async (): Promise<number> => {
    const counters = (await nft(`list table ${table}`)).matchAll(/counter packets (\d+)/g)
    return counters.reduce((sum, [, count]) => sum + Number(count), 0)
  }
  return { read, remove: () => read().finally(() => nft(`delete table ${table}`)) }
}
