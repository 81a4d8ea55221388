/** Tells a DROP policy of FORWARD that the operator wants from one that only Docker has asked for. */

import type { Family } from '../../../core/ip/address.ts'
import { isDockersForwardRule, isJumpToDocker } from '../docker/bridges.ts'
import { evaluateIgnoringUnknownRules, sampleFlowOfStranger } from '../evaluate-chains.ts'
import { targetOf } from '../forward-rules/own-chains.ts'
import { doesUfwDenyRouting } from '../frontends/ufw.ts'
import { parseIptablesChains } from '../iptables-chains.ts'
import { type IptablesTable, parseIptablesTable } from '../iptables-variants.ts'

/** True if the host has a firewall in iptables that denies by default, and so presumably wants FORWARD to drop. */
export function hasOperatorsFirewall(saveOutput: string, family: Family): boolean {
  const filter = parseIptablesTable(saveOutput, 'filter')
  const flow = { ...sampleFlowOfStranger(family), destinationKind: 'to this host' } as const
  return (
    doesUfwDenyRouting(filter) ||
    filter.chains.get('INPUT') === 'DROP' ||
    parseIptablesChains(saveOutput, ({ hook }) => hook === 'input').some(
      (chain) => evaluateIgnoringUnknownRules(chain, flow).type === 'drop',
    )
  )
}

/** The chains in which programs accept their own traffic, whatever the policy is. */
const chainsOfPrograms = /^(STARLING|KUBE-|CNI-|NETAVARK_|LIBVIRT_|FLANNEL-|cali-|ts-)/

const rulesOfGuests = /(?<!! )-[io] (lxc|lxd|incus|vir)br\d/

/** Returns the accept rules that the operator has written into the chains `roots`, or into chains that they lead to. */
export function findOperatorsAcceptRules(
  filter: IptablesTable,
  roots: readonly string[],
): string[] {
  const isDockers = isDockersForwardRule(filter)
  const found: string[] = []
  const reached = new Set(roots)
  for (const chain of reached) {
    for (const rule of filter.rules.get(chain) ?? []) {
      const target = targetOf(rule)
      if (isJumpToDocker(rule) || (chain === 'FORWARD' && isDockers(rule))) continue
      if (rulesOfGuests.test(rule)) continue
      if (target === 'ACCEPT') found.push(rule)
      else if (!chainsOfPrograms.test(target)) reached.add(target)
    }
  }
  return found
}
