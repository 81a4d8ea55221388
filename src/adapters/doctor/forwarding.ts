/** Reads what the host's firewalls do with packets between containers of two hosts. */

import { address, type Family } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { Table } from '../../core/kernel/tables/table.ts'
import type { FirewallVerdict, Packet } from '../../core/paths/explain/lookup.ts'
import { nftCrashFix } from '../../core/text/nft-crash.ts'
import { type Flavour, flavoursOf, tablesSeenBy } from '../firewall/flavours.ts'
import { chainsOf, nftChainsOf, type Read } from '../firewall/forwarded.ts'
import { judgeIn, type NftBase, type NftBaseChain } from '../firewall/nft-chains.ts'
import { ProgramError, run, unlessMissing } from '../firewall/program.ts'
import { familiesSwitchedOn } from '../firewall/transit/transit.ts'
import { isForwarding, judge } from '../firewall/verdict.ts'
import { asRoot, type Fact, known, unknown } from './fact.ts'

export interface ForwardingChain {
  readonly family: string
  readonly table: string
  readonly name: string
  readonly hook: NftBase['hook']
  readonly policy: 'accept' | 'drop'
  /** All chains in the same table. */
  readonly others: NftBaseChain['others']
  readonly verdicts: readonly (FirewallVerdict & { readonly direction: 'from' | 'to' })[]
}

export interface ForwardingPath {
  readonly pools: readonly Prefix[]
  readonly bridge: string
  readonly uplink: string
}

/** Evaluates sample container packets against the nftables chains that iptables does not manage. */
export async function readForwarding(
  iptables: Fact<readonly Flavour[]>,
  passage: ForwardingPath,
  ownTables: readonly Table[],
): Promise<Fact<readonly ForwardingChain[]>> {
  try {
    const shown = tablesSeenBy(iptables.isKnown ? iptables.value : [])
    const packets = passage.pools.flatMap((pool) => packetsIn(pool, passage))
    const chains = await nftChainsOf([4, 6], shown, ownTables)
    return known(
      chains.map((chain) => {
        const { family, table, name, hook } = chain.base
        const verdicts = packets.map(({ direction, ...packet }) => ({
          direction,
          ...judgeIn(chain, packet),
        }))
        return { family, table, name, hook, policy: chain.policy, others: chain.others, verdicts }
      }),
    )
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    const fix = thrown.isAbsent ? 'apt-get install nftables' : nftCrashFix(thrown.message)
    return unknown(thrown.message, fix ?? asRoot)
  }
}

/**
 * Returns the address families for which starling enabled forwarding and the firewall forwards between arbitrary
 * machines.
 */
export async function readUnlimited(ownTables: readonly Table[]): Promise<Family[]> {
  const unlimited: Family[] = []
  for (const family of familiesSwitchedOn()) {
    const from = address(family, strangers[family])
    const to = address(family, strangers[family] + 1n)
    const packet = { family, from, to, iif: '', oif: '', isReply: false }
    // Ignore unreadable rules here. Other checks report them.
    const chains = await chainsOf(family, ownTables, list, isForwarding).catch(() => undefined)
    if (chains && judge(chains, packet).verdict === 'pass') unlimited.push(family)
  }
  return unlimited
}

/** Runs a listing command. If nft is not installed, its rule set is assumed to be empty. */
const list: Read = async (words) =>
  words[0] === 'nft' ? ((await run(words).catch(unlessMissing)) ?? '{}') : run(words)

/** Sample addresses, 192.0.2.1 and 2001:db8::1. They are reserved for documentation, so no rule should mention them. */
const strangers = { 4: 0xc000_0201n, 6: (0x2001_0db8n << 96n) + 1n } as const

export function packetsIn(
  { family, first, last }: Prefix,
  { bridge, uplink }: ForwardingPath,
): (Packet & { readonly direction: 'from' | 'to' })[] {
  const here = address(family, first + 9n)
  const there = address(family, last - 9n)
  const isReply = false
  return [
    { direction: 'from', family, from: here, to: there, iif: bridge, oif: uplink, isReply },
    { direction: 'to', family, from: there, to: here, iif: uplink, oif: bridge, isReply },
  ]
}

/**
 * Reads the rules of all iptables variants for both families. The result is unknown if any variant is unreadable or
 * none is installed.
 */
export async function readIptables(): Promise<Fact<readonly Flavour[]>> {
  try {
    const all = await Promise.all(([4, 6] as const).map((family) => flavoursOf(family)))
    const unread = all.find((each) => each.unread !== undefined)?.unread
    const found = all.flatMap((each) => each.found)
    if (unread === undefined && found.length > 0) return known(found)
    return unknown(unread ?? 'the program iptables is not there', installIptables)
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    return unknown(thrown.message, asRoot)
  }
}

const installIptables = 'apt-get install iptables'
