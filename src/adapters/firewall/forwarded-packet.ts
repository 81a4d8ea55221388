/** Determines from the output of nft and iptables what the host's firewall does with a forwarded packet. */

import type { Family } from '../../core/ip/address.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { FirewallVerdict, Packet } from '../../core/paths/explain/lookup.ts'
import {
  type BaseChain,
  evaluateChains,
  isOnForwardingPath,
  netfilterHooks,
} from './evaluate-chains.ts'
import { parseIptablesChains } from './iptables-chains.ts'
import { dumpIptablesVariants, tablesManagedByIptables } from './iptables-variants.ts'
import {
  type IptablesTableNames,
  type NftBaseChain,
  parseChainList,
  parseNftTable,
  seesFamily,
  tableOf,
} from './nft-chains.ts'
import { runListing } from './nft-listing.ts'
import { isStarlingTable } from './own-tables.ts'
import { ProgramError } from './program.ts'

/** The size limit for a rule listing. Parsing a longer listing would block the agent. */
export const maxRulesetDumpLength = 1_000_000

/** The reads of the firewall rules that are in progress, one per family. Concurrent callers share a read. */
const pendingReads = new Map<Family, Promise<readonly BaseChain[]>>()

/** If `bridgeToOpen` is not empty, the verdict also says whether `--open-forward` would help. */
export async function evaluateForwardedPacket(
  packet: Packet,
  bridgeToOpen: string,
  ownTables: readonly NftTableDefinition[],
): Promise<FirewallVerdict> {
  const { family, iif, oif } = packet
  const chains =
    pendingReads.get(family) ??
    readForeignBaseChains(family, ownTables, readRuleset, isOnForwardingPath)
  pendingReads.set(family, chains)
  try {
    const { isOpenable, ...evaluated } = evaluateChains(await chains, packet)
    const isOfBridge = bridgeToOpen !== '' && [iif, oif].includes(bridgeToOpen)
    return { ...evaluated, isOpenable: isOpenable === true && isOfBridge }
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    return { verdict: 'unknown', by: thrown.message }
  } finally {
    pendingReads.delete(family)
  }
}

export type RulesetReader = (commandLine: readonly [string, ...string[]]) => Promise<string>

/** Reads other programs' base chains from iptables and nftables, in hook order. */
export async function readForeignBaseChains(
  family: Family,
  ownTables: readonly NftTableDefinition[],
  read: RulesetReader,
  isWanted: typeof isOnForwardingPath = () => true,
): Promise<readonly BaseChain[]> {
  const { found, readError } = await dumpIptablesVariants(family, { read })
  if (readError !== undefined) throw new ProgramError(readError, true)
  const chains = [
    ...found.flatMap(({ saveOutput }) => parseIptablesChains(saveOutput, isWanted)),
    ...(await readNftBaseChains([family], tablesManagedByIptables(found), ownTables, {
      read,
      isWanted,
    })),
  ]
  return chains.sort((a, b) => netfilterHooks.indexOf(a.hook) - netfilterHooks.indexOf(b.hook))
}

/** Reads the nftables base chains that do not appear in the output of `iptables-save`. */
export async function readNftBaseChains(
  families: readonly Family[],
  iptablesTables: IptablesTableNames,
  ownTables: readonly NftTableDefinition[],
  { read = readRuleset, isWanted = isOnForwardingPath } = {},
): Promise<NftBaseChain[]> {
  const tables = parseChainList(await read(['nft', '--json', 'list', 'chains']), iptablesTables)
    .filter(({ hook, table }) => hook && isWanted({ hook }) && !isStarlingTable(table, ownTables))
    .filter(({ family }) => families.some((v) => seesFamily(family, v)))
  const chains: NftBaseChain[] = []
  for (const table of new Set(tables.map(tableOf))) {
    const rules = await read(['nft', '--json', 'list', 'table', ...table.split(' ')])
    chains.push(...parseNftTable(rules, iptablesTables, isWanted).baseChains)
  }
  return chains
}

const readRuleset: RulesetReader = (words) => runListing(words, maxRulesetDumpLength)
