/**
 * Determines from the output of nft and iptables what the host's firewall does with a forwarded TCP packet. Changes
 * nothing.
 */

import type { Family } from '../../core/ip/address.ts'
import type { Table } from '../../core/kernel/tables/table.ts'
import type { FirewallVerdict, Packet } from '../../core/paths/explain/lookup.ts'
import { flavoursOf, tablesSeenBy } from './flavours.ts'
import { parseSaved } from './iptables-chains.ts'
import { basesIn, type IptablesTables, type NftBaseChain, tableIn } from './nft-chains.ts'
import { isOwnTable } from './own-tables.ts'
import { ProgramError, run } from './program.ts'
import { type BaseChain, hooks, isForwarding, judge } from './verdict.ts'

/** The size limit for a rule listing. Parsing a longer listing would block the agent. */
export const charactersMax = 1_000_000

/** Listings in progress, which simultaneous callers share. */
const listings = new Map<Family, Promise<readonly BaseChain[]>>()

/**
 * Evaluates a forwarded packet against the host's firewall. `unopened` is the bridge that `--open-forward` would open,
 * or an empty string if there is no bridge or it is already open.
 */
export async function judgeForwarded(
  packet: Packet,
  unopened: string,
  ownTables: readonly Table[],
): Promise<FirewallVerdict> {
  const { family, iif, oif } = packet
  const chains = listings.get(family) ?? chainsOf(family, ownTables, listing, isForwarding)
  listings.set(family, chains)
  try {
    const { isOpenable, ...judged } = judge(await chains, packet)
    const isOfBridge = unopened !== '' && [iif, oif].includes(unopened)
    return { ...judged, isOpenable: isOpenable === true && isOfBridge }
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    return { verdict: 'unknown', by: thrown.message }
  } finally {
    listings.delete(family)
  }
}

export type Read = (words: readonly [string, ...string[]]) => Promise<string>

/** Reads other programs' base chains from iptables and nftables, in hook order. Rejects with a ProgramError. */
export async function chainsOf(
  family: Family,
  ownTables: readonly Table[],
  read: Read,
  isWanted: typeof isForwarding = () => true,
): Promise<readonly BaseChain[]> {
  const { found, unread } = await flavoursOf(family, { read })
  if (unread !== undefined) throw new ProgramError(unread, true)
  const chains = [
    ...found.flatMap(({ saved }) => parseSaved(saved, isWanted)),
    ...(await nftChainsOf([family], tablesSeenBy(found), ownTables, { read, isWanted })),
  ]
  return chains.sort((a, b) => hooks.indexOf(a.hook) - hooks.indexOf(b.hook))
}

/** Reads the chains that iptables does not show. Rejects with a ProgramError. */
export async function nftChainsOf(
  families: readonly Family[],
  shown: IptablesTables,
  ownTables: readonly Table[],
  { read = listing, isWanted = isForwarding } = {},
): Promise<NftBaseChain[]> {
  const listed = await read(['nft', '--json', 'list', 'chains'])
  const bases = families.flatMap((family) => basesIn(listed, family, shown, isWanted))
  const tables = new Map(bases.map((base) => [`${base.family} ${base.table}`, base]))
  const chains: NftBaseChain[] = []
  for (const { family, table } of tables.values()) {
    if (isOwnTable(table, ownTables)) continue
    const rules = await read(['nft', '--json', 'list', 'table', family, table])
    chains.push(...tableIn(rules, shown, isWanted).bases)
  }
  return chains
}

const listing: Read = (words) => run(words, '', charactersMax)
