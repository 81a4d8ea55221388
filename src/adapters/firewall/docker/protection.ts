/**
 * Recognizes the rules by which Docker 28 and later keeps routed packets from a network's containers.
 *
 * A network that an earlier Docker has created gets these rules at the upgrade, and its options cannot be changed.
 */

import { parseAddress } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import { containsAddress, type Prefix } from '../../../core/ip/prefix.ts'
import {
  type BaseChain,
  evaluateIgnoringUnknownRules,
  type FirewallRule,
  isOnForwardingPath,
} from '../evaluate-chains.ts'
import type { IptablesTable } from '../iptables-variants.ts'
import { dockerNftTableName } from './bridges.ts'

/** Returns the rules by which Docker drops the cluster's packets to the containers in `subnet`, one for each chain. */
export function findProtectingRules(
  chains: readonly BaseChain[],
  { bridge, subnet }: { readonly bridge: string; readonly subnet: Prefix },
): string[] {
  const flow = {
    family: subnet.family,
    from: gatewayOf(subnet),
    iif: '',
    oif: bridge,
    isReply: false,
    mark: 'early',
  } as const
  const isDockers = (rule: string) =>
    rule.endsWith(` DOCKER ${filterRuleOf(bridge)}`) ||
    isDropOfDirectAccess(rule, bridge) ||
    (rule.includes(` ${dockerNftTableName} `) && rule.includes(bridge))
  return chains.filter(isOnForwardingPath).flatMap((base) => {
    // Docker's table reaches the network's chain through a map, which the evaluator cannot follow.
    const own = base.hook === 'forward' ? base.tableChains.get(forwardChainOf(bridge)) : undefined
    const chain = { ...base, ...own }
    const container = chain.rules
      .values()
      .filter(({ text }) => isDockers(text))
      .map(({ text }) => parseAddress(/ (?:-d|daddr) ([\da-f.:]+)/.exec(text)?.[1] ?? ''))
      .find((address) => address && containsAddress(subnet, address))
    const { type, by } = evaluateIgnoringUnknownRules(chain, { ...flow, to: container ?? subnet })
    return type === 'drop' && isDockers(by) ? by : []
  })
}

/** True if Docker protects the bridge's network. The rule is there even while the network has no containers. */
export const isProtectedInIptables = (filter: IptablesTable, bridge: string): boolean =>
  filter.rules.get('DOCKER')?.includes(filterRuleOf(bridge)) === true

/** True for the rule that Docker adds to the table `raw` for each container of a protected network. */
export const isDropOfDirectAccess = (rule: string, bridge: string): boolean =>
  /-d \S+\/(32|128) /.test(rule) && rule.includes(` ! -i ${bridge} `) && rule.endsWith('-j DROP')

/** Returns the chains of Docker's nftables table that protect the bridge's network. Empty if it is not protected. */
export function protectingNftChains(
  chains: ReadonlyMap<string, readonly FirewallRule[]>,
  bridge: string,
): string[] {
  const last = chains.get(forwardChainOf(bridge))?.at(-1)
  return last?.action.type === 'drop' ? ['raw-PREROUTING', forwardChainOf(bridge)] : []
}

const filterRuleOf = (bridge: string): string => `! -i ${bridge} -o ${bridge} -j DROP`

export const forwardChainOf = (bridge: string): string => `filter-forward-in__${bridge}`
