/** Reads what is needed to analyse the host's firewall without an agent. */

import { networkInterfaces } from 'node:os'
import { type Family, parseAddress } from '../../core/ip/address.ts'
import { parseInterfaceAddress } from '../../core/ip/prefix.ts'
import { type FirewallSite, mainAddressOf } from '../../core/kernel/firewall-needs.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { ChainsByFamily } from '../firewall/evaluate-chains.ts'
import { type RulesetReader, readForeignBaseChains } from '../firewall/forwarded-packet.ts'
import { runListing } from '../firewall/nft-listing.ts'
import { ignoreMissingProgram, ProgramError, runProgram } from '../firewall/program.ts'
import { type HostFact, knownFact, runAsRootAdvice, unknownFact } from './fact.ts'

export async function readFirewallChains(
  ownTables: readonly NftTableDefinition[],
): Promise<HostFact<ChainsByFamily>> {
  const read = async (family: Family) =>
    [family, await readForeignBaseChains(family, ownTables, listRules)] as const
  try {
    return knownFact(new Map(await Promise.all([read(4), read(6)])))
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    return unknownFact(thrown.message, runAsRootAdvice)
  }
}

/** Returns the one of this host's `addresses` at which other hosts dial it, with its interface. */
export function findUplinkAmong(addresses: readonly string[]): FirewallSite['uplink'] {
  const address = mainAddressOf(addresses.flatMap((text) => parseAddress(text) ?? []))
  const [name = ''] =
    Object.entries(networkInterfaces()).find(([, all]) =>
      all?.some((each) => each.address === address?.text),
    ) ?? []
  return address && { name, address }
}

export const readHostNetworks = (): NonNullable<FirewallSite['networks']> =>
  Object.entries(networkInterfaces()).flatMap(([link, all = []]) =>
    all.flatMap(({ cidr }) => {
      const prefix = parseInterfaceAddress(cidr ?? '')?.prefix
      return prefix ? { link, prefix } : []
    }),
  )

/** Runs a command that lists firewall rules. If nft is not installed, its rule set is assumed to be empty. */
export const listRules: RulesetReader = async (words) =>
  words[0] === 'nft'
    ? ((await runListing(words).catch(ignoreMissingProgram)) ?? '{}')
    : runProgram(words)
