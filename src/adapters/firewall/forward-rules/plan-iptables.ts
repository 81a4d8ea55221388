/**
 * Plans starling's chains in the tables of iptables. They use no match that nft cannot save and load again, such as a
 * comment, because the host would then boot without its firewall.
 */

import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import {
  dockerBridgesInIptables,
  hasDockerChains,
  isDockersForwardRule,
  isJumpToDocker,
} from '../docker/bridges.ts'
import { isDropOfDirectAccess, isProtectedInIptables } from '../docker/protection.ts'
import {
  findOperatorsAcceptRules,
  hasOperatorsFirewall,
} from '../forward-policy/operators-firewall.ts'
import { hasStarlingPassChain } from '../forward-policy/plan-policy.ts'
import { parseIptablesChains } from '../iptables-chains.ts'
import type { IptablesSnapshot, IptablesTable } from '../iptables-variants.ts'
import { iptablesFormatter, type PacketMatch } from '../packet-match.ts'
import { containerMatchesOf, listAcceptedPackets } from './accepted-packets.ts'
import { jumpsBeforeBlanketRefusals, mayDrop } from './blanket-refusals.ts'
import { foreignRulesIn } from './iptables-script.ts'
import {
  copyChains,
  findJumps,
  iptablesChainNames,
  type Jump,
  noChains,
  type OwnChains,
  shortcutRule,
  targetOf,
  withoutAgents,
} from './own-chains.ts'
import { planLateChains } from './plan-late-chains.ts'
import type { FirewallSnapshot } from './snapshot.ts'

export interface IptablesPlanInputs {
  readonly name: string
  readonly state: ForwardTableState
  readonly variant: IptablesSnapshot
  readonly snapshot: Pick<FirewallSnapshot, 'forwarding' | 'chains' | 'addresses'>
}

export function planFilterTable(inputs: IptablesPlanInputs): OwnChains {
  const { name, state, variant, snapshot } = inputs
  const { family, filter, saveOutput } = variant
  const names = iptablesChainNames(name)
  const { early, late } = names
  const [base] = parseIptablesChains(saveOutput).map(withoutAgents)
  const hasPool = state.pools.some(({ prefix }) => prefix.family === family)
  if (!base || !state.opens || !hasPool) return noChains
  const strangers = planStrangers(inputs)
  const mayRefuse = base.policy === 'drop' || base.rules.some((rule) => mayDrop(base, rule))
  if (!mayRefuse && strangers.size === 0) return noChains
  const accepted = listAcceptedPackets(state)
  const format = iptablesFormatter(family)
  const lateJumps = jumpsBeforeBlanketRefusals(base, family, state, (match) =>
    format([match], late),
  )
  const rulesOf = (chain: string) =>
    filter.chains.has(chain) ? foreignRulesIn(filter, chain) : undefined
  const ofLate = { ...snapshot, state, names, format, rulesOf, families: [family], bases: [base] }
  const chains = new Map([
    ...strangers,
    [early, [...format(accepted.early), ...(strangers.get(early) ?? [])]],
    ...(lateJumps.length > 0 ? planLateChains({ ...ofLate, accepted: accepted.late }) : []),
  ])
  const earlyJumps = placeEarlyJumps(filter, name, format(accepted.early, early))
  const inUser = earlyJumps.find(({ chain }) => chain === 'DOCKER-USER')
  const shortcut =
    inUser && state.markCarrier === 'connection' ? [{ ...inUser, rule: shortcutRule }] : []
  return { chains, jumps: [...shortcut, ...earlyJumps, ...lateJumps] }
}

/** Lets packets to the containers skip the rules that Docker 28 has in the table `raw`, but none of the operator's. */
export function planRawTable({ name, state, variant }: IptablesPlanInputs): OwnChains {
  const { opens, bridge, subnets } = state
  const { family, filter, raw } = variant
  if (!opens || !isProtectedInIptables(filter, bridge)) return noChains
  const { early, strangers } = iptablesChainNames(name)
  const rules = foreignRulesIn(raw, 'PREROUTING')
  const first = rules.findIndex((rule) => isDropOfDirectAccess(rule, bridge))
  const index = first < 0 ? rules.length : first
  const bridges = dockerBridgesInIptables(filter)
  const skipped = rules
    .slice(index)
    .filter((rule) => !bridges.some((each) => isDropOfDirectAccess(rule, each.name)))
  const copies = copyRules(raw, skipped, strangers)
  const targets = [
    ...(copies.size > 0 ? [strangers] : []),
    raw.chains.get('PREROUTING') ?? 'ACCEPT',
  ]
  const own = targets.flatMap((target) => iptablesFormatter(family)([{ to: subnets }], target))
  return {
    chains: copies.set(early, own),
    jumps: [{ chain: 'PREROUTING', index, rule: `-j ${early}` }],
  }
}

/**
 * Docker's rules for the bridge come before the operator's, and accept or drop every stranger. So our chain has the
 * kernel run a copy of the operator's rules, and then gives the verdict of their policy.
 */
function planStrangers(inputs: IptablesPlanInputs): Map<string, readonly string[]> {
  const { name, state, variant } = inputs
  const { family, filter } = variant
  const firewalld = state.firewalld?.admitsAnybody ? state.firewalld : undefined
  if (!hasDockerChains(filter) && !hasStarlingPassChain(filter) && !firewalld) return new Map()
  const { early, strangers } = iptablesChainNames(name)
  const isDockers = isDockersForwardRule(filter)
  const operators = foreignRulesIn(filter, 'FORWARD').filter((rule) => !isDockers(rule))
  // With `allowFrom`, strangers stay out even if these rules are restored without our table.
  const copies = copyRules(filter, state.allowFrom ? [] : operators, strangers)
  const isClosed = state.allowFrom !== undefined || isPolicyClosed(inputs)
  const { inbound, outbound } = containerMatchesOf(state)
  const isDockersNetwork = dockerBridgesInIptables(filter).some(({ name }) => name === state.bridge)
  const admitted = firewalld?.admitted.map(({ link, from }) => ({
    ...inbound,
    iif: link,
    from: [from],
  }))
  const pastIsolation: PacketMatch[] = [
    { ...outbound, state: 'DNAT' },
    ...(state.docker?.sharedUplinks ?? []).map((oif) => ({ ...outbound, oif })),
  ]
  const verdicts: (readonly [readonly PacketMatch[], string])[] = [
    // Docker's isolation would drop packets to the published ports of its other networks, and to a shared uplink.
    [pastIsolation, 'ACCEPT'],
    // Docker accepts its own published ports ahead of the operator's rules too.
    [listAcceptedPackets(state).published, isDockersNetwork ? 'ACCEPT' : 'RETURN'],
    [copies.size > 0 ? [inbound] : [], strangers],
    [isClosed ? [] : (admitted ?? [inbound]), 'ACCEPT'],
    [isClosed || admitted ? [inbound] : [], 'DROP'],
  ]
  const rules = verdicts.flatMap((verdict) => iptablesFormatter(family)(...verdict))
  return copies.set(early, rules)
}

/** True if the policy of FORWARD is DROP, and anything suggests that this is not only Docker's doing. */
function isPolicyClosed({ variant, snapshot }: IptablesPlanInputs): boolean {
  const { family, filter, saveOutput } = variant
  if (filter.chains.get('FORWARD') !== 'DROP') return false
  return (
    !(hasDockerChains(filter) || hasStarlingPassChain(filter)) ||
    // The policy was DROP before Docker started.
    snapshot.forwarding[family] === 'left-alone' ||
    findOperatorsAcceptRules(filter, ['FORWARD']).length > 0 ||
    hasOperatorsFirewall(saveOutput, family)
  )
}

/** ufw and the container runtimes keep their chains, so their later changes count even while no agent runs. */
function copyRules(
  table: IptablesTable,
  rules: readonly string[],
  name: string,
): Map<string, readonly string[]> {
  const withoutDocker = (all: readonly string[]) => all.filter((rule) => !isJumpToDocker(rule))
  const rulesOf = (chain: string) =>
    table.chains.has(chain) && !/^(ufw6?-|KUBE-|CNI-|NETAVARK_)/.test(chain)
      ? withoutDocker(foreignRulesIn(table, chain))
      : undefined
  return rules.length > 0 ? copyChains(name, withoutDocker(rules), rulesOf) : new Map()
}

/**
 * The rules of DOCKER-USER and of kube-proxy come before ours, because they refuse containers' packets on purpose. A
 * jump stays where it is if rules were inserted above it, because some programs insist on the first place.
 */
function placeEarlyJumps(
  filter: IptablesTable,
  name: string,
  jumpsOfCluster: readonly string[],
): Jump[] {
  const { early } = iptablesChainNames(name)
  const rule = `-j ${early}`
  const existing = findJumps(filter.rules, targetOf, (chain) => chain === early)
  const reachableIn = (chain: string): string[] => {
    const rules = foreignRulesIn(filter, chain)
    const end = rules.findIndex((each) =>
      /^(-m comment --comment (\S+|".*") )?-j (RETURN|ACCEPT|DROP|REJECT\b.*)$/.test(each),
    )
    return end < 0 ? rules : rules.slice(0, end)
  }
  const forward = reachableIn('FORWARD')
  const first = forward.findLastIndex((each) => /-j (KUBE-|DOCKER-USER$)/.test(each)) + 1
  const isDockers = isDockersForwardRule(filter)
  const kept = existing.find(
    ({ chain, index, rule: own }) =>
      own === rule &&
      chain === 'FORWARD' &&
      first <= index &&
      index <= forward.length &&
      !forward.slice(first, index).some(isDockers),
  )
  const inForward = kept ?? { chain: 'FORWARD', index: first, rule }
  if (!forward.includes('-j DOCKER-USER') || forward.some((each) => each.includes('-j KUBE-')))
    return [inForward]
  const user = reachableIn('DOCKER-USER')
  // If DOCKER-USER ends with a verdict, that is also the strangers', so only the cluster may enter our chain there.
  const end = foreignRulesIn(filter, 'DOCKER-USER')[user.length] ?? '-j RETURN'
  const inUser = (end.endsWith('-j RETURN') ? [rule] : jumpsOfCluster).map((each) => ({
    chain: 'DOCKER-USER',
    index: user.length,
    rule: each,
  }))
  // Packets may leave DOCKER-USER before they reach our jump, as they do in common ufw setups.
  return user.some((each) => /-j RETURN$|-g \S+$/.test(each)) ? [...inUser, inForward] : inUser
}
