/** Determines whether this host's firewalls forward packets between local containers and containers on other hosts. */

import { address, type Family } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import type { FirewallVerdict, Packet } from '../../core/paths/explain/lookup.ts'
import { adviceIfNftCrashed } from '../../core/text/nft-crash.ts'
import {
  evaluateChains,
  evaluateIgnoringUnknownRules,
  isOnForwardingPath,
  type NetfilterHook,
  sampleFlowOfStranger,
} from '../firewall/evaluate-chains.ts'
import { familiesWhereAgentEnabledForwarding } from '../firewall/forward-policy/forwarding-change.ts'
import { readForeignBaseChains, readNftBaseChains } from '../firewall/forwarded-packet.ts'
import {
  dumpIptablesVariants,
  type IptablesVariantDump,
  tablesManagedByIptables,
} from '../firewall/iptables-variants.ts'
import { seesFamily } from '../firewall/nft-chains.ts'
import { ProgramError } from '../firewall/program.ts'
import { type HostFact, knownFact, runAsRootAdvice, unknownFact } from './fact.ts'
import { listRules, readFirewallChains } from './firewall.ts'

export interface ForwardingChain {
  readonly family: string
  readonly table: string
  readonly name: string
  readonly hook: NetfilterHook
  readonly policy: 'accept' | 'drop'
  readonly verdicts: readonly (FirewallVerdict & { readonly direction: 'from' | 'to' })[]
}

export interface ContainerPoolsAndInterfaces {
  readonly pools: readonly Prefix[]
  readonly bridge: string
  readonly uplink: string
}

/** Evaluates sample container packets against the nftables chains that iptables does not manage. */
export async function evaluateForwardChains(
  iptables: HostFact<readonly IptablesVariantDump[]>,
  network: ContainerPoolsAndInterfaces,
  ownTables: readonly NftTableDefinition[],
): Promise<HostFact<readonly ForwardingChain[]>> {
  try {
    const iptablesTables = tablesManagedByIptables(iptables.isKnown ? iptables.value : [])
    const packets = network.pools.flatMap((pool) => makeSamplePacketsForPool(pool, network))
    const chains = await readNftBaseChains([4, 6], iptablesTables, ownTables)
    return knownFact(
      chains.map((chain) => {
        const { family, table, chain: name } = chain.origin
        const verdicts = packets.map(({ direction, ...packet }) => ({
          direction,
          ...evaluateChains(seesFamily(family, packet.family) ? [chain] : [], packet),
        }))
        return { family, table, name, hook: chain.hook, policy: chain.policy, verdicts }
      }),
    )
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    const fix = thrown.isProgramMissing
      ? 'apt-get install nftables'
      : adviceIfNftCrashed(thrown.message)
    return unknownFact(thrown.message, fix ?? runAsRootAdvice)
  }
}

/**
 * Returns the address families in which starling has turned the host into an open router: it enabled forwarding, and no
 * firewall rule restricts it.
 */
export async function findFamiliesWithOpenForwarding(
  ownTables: readonly NftTableDefinition[],
): Promise<Family[]> {
  const unrestricted: Family[] = []
  for (const family of familiesWhereAgentEnabledForwarding()) {
    // Skip this address family if its firewall rules cannot be read. Other `doctor` checks report that failure.
    const chains = await readForeignBaseChains(
      family,
      ownTables,
      listRules,
      isOnForwardingPath,
    ).catch(() => undefined)
    if (chains && evaluateChains(chains, sampleFlowOfStranger(family)).verdict === 'pass')
      unrestricted.push(family)
  }
  return unrestricted
}

/** True if the host's firewall lets a stranger on the uplink connect to the containers in one of `subnets`. */
export async function doStrangersReachContainers(
  {
    subnets,
    bridge,
    uplink,
  }: Record<'bridge' | 'uplink', string> & { readonly subnets: readonly Prefix[] },
  ownTables: readonly NftTableDefinition[],
): Promise<boolean> {
  const chains = await readFirewallChains(ownTables)
  return subnets.some((to) => {
    const flow = { ...sampleFlowOfStranger(to.family), to, iif: uplink, oif: bridge }
    const own = chains.isKnown ? chains.value.get(to.family) : undefined
    return own
      ?.filter(isOnForwardingPath)
      .every((chain) => evaluateIgnoringUnknownRules(chain, flow).type !== 'drop')
  })
}

export function makeSamplePacketsForPool(
  { family, first, last }: Prefix,
  { bridge, uplink }: ContainerPoolsAndInterfaces,
): (Packet & { readonly direction: 'from' | 'to' })[] {
  const here = address(family, first + 9n)
  const there = address(family, last - 9n)
  const shared = { family, isReply: false, mark: 'early' } as const
  return [
    { ...shared, direction: 'from', from: here, to: there, iif: bridge, oif: uplink },
    { ...shared, direction: 'to', from: there, to: here, iif: uplink, oif: bridge },
  ]
}

/**
 * Reads the rules of all iptables variants for both families. The result is unknown if any variant is unreadable or
 * none is installed.
 */
export async function readIptables(): Promise<HostFact<readonly IptablesVariantDump[]>> {
  try {
    const all = await Promise.all(([4, 6] as const).map((family) => dumpIptablesVariants(family)))
    const unread = all.find((each) => each.readError !== undefined)?.readError
    const found = all.flatMap((each) => each.found)
    if (unread === undefined && found.length > 0) return knownFact(found)
    return unknownFact(unread ?? 'the program iptables is not there', installIptables)
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    return unknownFact(thrown.message, runAsRootAdvice)
  }
}

const installIptables = 'apt-get install iptables'
