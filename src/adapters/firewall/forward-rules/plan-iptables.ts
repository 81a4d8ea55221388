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
import type { ForwardingChangeByAgent } from '../forward-policy/forwarding-change.ts'
import {
  findOperatorsAcceptRules,
  hasOperatorsFirewall,
} from '../forward-policy/operators-firewall.ts'
import { hasStarlingPassChain } from '../forward-policy/pass-chain.ts'
import { parseIptablesChains } from '../iptables-chains.ts'
import type { IptablesTable } from '../iptables-variants.ts'
import { formatIptablesRules, type PacketMatch } from '../packet-match.ts'
import { containerMatchesOf, listAcceptedPackets } from './accepted-packets.ts'
import { findBlanketRefusals, mayDrop } from './blanket-refusals.ts'
import { findJumpsInIptables, foreignRulesIn } from './iptables-script.ts'
import {
  iptablesChainNames,
  type Jump,
  noChains,
  type OwnChains,
  withoutAgents,
} from './own-chains.ts'
import type { IptablesSnapshot } from './snapshot.ts'

export interface IptablesPlanInputs {
  readonly name: string
  readonly state: ForwardTableState
  readonly variant: IptablesSnapshot
  readonly forwarding: ForwardingChangeByAgent
}

export function planFilterTable(inputs: IptablesPlanInputs): OwnChains {
  const { name, state, variant } = inputs
  const { family, filter, saveOutput } = variant
  const { early, late } = iptablesChainNames(name)
  const [base] = parseIptablesChains(saveOutput).map(withoutAgents)
  if (!base || !state.opens) return noChains
  const strangers = planStrangers(inputs)
  const mayRefuse = base.policy === 'drop' || base.rules.some((rule) => mayDrop(base, rule))
  if (!mayRefuse && strangers.rules.length === 0) return noChains
  const accepted = listAcceptedPackets(state)
  const rulesFor = (matches: readonly PacketMatch[], target = 'ACCEPT') =>
    matches.flatMap((match) => formatIptablesRules(match, family, target))
  const { forAll, forOutbound } = findBlanketRefusals(base, family, state.bridge)
  const lateJumps = [
    ...forOutbound.flatMap((place) =>
      rulesFor([containerMatchesOf(state).outbound], late).map((rule) => ({ ...place, rule })),
    ),
    ...forAll.map((place) => ({ ...place, rule: `-j ${late}` })),
  ]
  const chains = new Map(strangers.copies).set(early, [
    ...rulesFor(accepted.early),
    ...strangers.rules,
  ])
  if (lateJumps.length > 0) chains.set(late, rulesFor(accepted.late))
  const earlyJumps = placeEarlyJumps(filter, name, rulesFor(accepted.early, early))
  return { chains, jumps: [...earlyJumps, ...lateJumps] }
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
  const own = targets.flatMap((target) => formatIptablesRules({ to: subnets }, family, target))
  return {
    chains: copies.set(early, own),
    jumps: [{ chain: 'PREROUTING', index, rule: `-j ${early}` }],
  }
}

/**
 * Docker's rules for the bridge come before the operator's, and accept or drop every stranger. So our chain has the
 * kernel run a copy of the operator's rules, and then gives the verdict of their policy.
 */
function planStrangers(inputs: IptablesPlanInputs): {
  rules: string[]
  copies: OwnChains['chains']
} {
  const { name, state, variant } = inputs
  const { family, filter } = variant
  const firewalld = state.firewalld?.admitsAnybody ? state.firewalld : undefined
  if (!hasDockerChains(filter) && !hasStarlingPassChain(filter) && !firewalld)
    return { rules: [], copies: new Map() }
  const { strangers } = iptablesChainNames(name)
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
    state.usesMarks ? { ...outbound, mark: 'late' } : { ...outbound, states: 'DNAT' },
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
  const rules = verdicts.flatMap(([matches, target]) =>
    matches.flatMap((match) => formatIptablesRules(match, family, target)),
  )
  return { rules, copies }
}

/** True if the policy of FORWARD is DROP, and anything suggests that this is not only Docker's doing. */
function isPolicyClosed({ variant, forwarding }: IptablesPlanInputs): boolean {
  const { family, filter, saveOutput } = variant
  if (filter.chains.get('FORWARD') !== 'DROP') return false
  return (
    !(hasDockerChains(filter) || hasStarlingPassChain(filter)) ||
    // The policy was DROP before Docker started.
    forwarding === 'left-alone' ||
    findOperatorsAcceptRules(filter, ['FORWARD']).length > 0 ||
    hasOperatorsFirewall(saveOutput, family)
  )
}

/**
 * Copies `rules` to the chain `name`.
 *
 * The chains that they jump to are copied too, because a jump from ours would keep their programs from deleting them.
 * ufw and the container runtimes keep theirs, so their later changes count even while no agent runs.
 */
function copyRules(
  table: IptablesTable,
  rules: readonly string[],
  name: string,
): Map<string, readonly string[]> {
  const names = new Map<string, string>()
  const nameOfCopy = (target: string): string => {
    if (!table.chains.has(target) || /^(ufw6?-|KUBE-|CNI-|NETAVARK_)/.test(target)) return target
    if (!names.has(target)) names.set(target, `${name}-${names.size + 1}`)
    return names.get(target) ?? target
  }
  const copy = (originals: readonly string[]) =>
    originals
      .filter((rule) => !isJumpToDocker(rule))
      .map((rule) => rule.replace(/(?<=-[jg] )\S+$/, nameOfCopy))
  const copies = new Map(rules.length > 0 ? [[name, copy(rules)]] : [])
  for (const [original, each] of names) copies.set(each, copy(foreignRulesIn(table, original)))
  return copies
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
  const rule = `-j ${iptablesChainNames(name).early}`
  const existing = findJumpsInIptables(filter, name).filter((jump) => jump.rule === rule)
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
    ({ chain, index }) =>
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
