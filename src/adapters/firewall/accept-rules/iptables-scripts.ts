/** Computes the changes to iptables' tables that allow forwarding to and from the bridge. */

import type { Family } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { RulesToAcceptForwardedTraffic } from '../../../core/kernel/resources.ts'
import { isDropOfDirectAccess } from '../docker/protection.ts'
import {
  formatAddressMatch,
  prefixesForIptables,
  rulesAcceptingBridgeTraffic,
} from '../forward-policy/pass-chain.ts'
import type { IptablesTable as Filter } from '../iptables-variants.ts'

/** The action that our chain takes when a machine outside the cluster connects to a container. */
export type StrangerTreatment =
  /** The operator's firewall does not deny routing. */
  | { readonly type: 'accept' }
  /** The rest of FORWARD decides. */
  | { readonly type: 'pass-on' }
  /**
   * A later rule that is not the operator's, such as Docker's, would accept the connection. So our chain consults the
   * operator's rules itself, and drops what neither they nor the iptables matches in `exceptions` admit.
   */
  | { readonly type: 'drop'; readonly exceptions: readonly string[] }

type Opening = RulesToAcceptForwardedTraffic & {
  readonly family: Family
  readonly strangers: StrangerTreatment
}

export interface AgentIptablesChain {
  readonly chain: string
  readonly jump: string
}

export const iptablesChainOfAgent = (name: string): AgentIptablesChain => {
  const chain = name.toUpperCase()
  return { chain, jump: `-m comment --comment ${name} -j ${chain}` }
}

/** True if other programs' rules may drop forwarded packets. */
export const mayDropForwardedPackets = (filter: Filter, ours: AgentIptablesChain): boolean =>
  (filter.chains.get('FORWARD') ?? 'ACCEPT') !== 'ACCEPT' ||
  rulesIn(filter, 'FORWARD').some((rule) => !isJumpTo(ours, rule))

export const hasJumpToAgentChain = (filter: Filter, ours: AgentIptablesChain): boolean =>
  findJumpsToOurChain(filter, ours).length > 0

/**
 * True if the rule jumps to our chain. The rule's comment is not compared, because it is lost when nft saves and
 * restores the rules.
 */
const isJumpTo = ({ chain }: AgentIptablesChain, rule: string): boolean =>
  ['-j', '-g'].some((word) => ` ${rule}`.endsWith(` ${word} ${chain}`))

/**
 * Returns the input for `iptables-restore --noflush` that installs our accept chain and the jumps to it. Empty if
 * nothing has to change.
 */
export function scriptToAddAcceptRules(
  filter: Filter,
  ours: AgentIptablesChain,
  opening: Opening,
): string {
  const { chain, jump } = ours
  const strangers = strangersChainOf(ours)
  const accepts = acceptRules(opening, strangers)
  const drops = opening.strangers.type === 'drop'
  const copies = drops ? copyOperatorsRules(filter, strangers) : new Map<string, string[]>()
  const obsolete = copiedChainsIn(filter, ours).filter((name) => !copies.has(name))
  const places = chooseParentChains(filter, ours).map((parent) => {
    const others = rulesIn(filter, parent).filter((rule) => !isJumpTo(ours, rule))
    const first = earliestJumpIndex(
      others,
      parent === 'FORWARD' ? mustPrecedeOurJump : isForeignRule,
    )
    return {
      parent,
      first,
      // Rules that drop must come before Docker's, which may accept the same packets.
      last: drops ? first + countAgentJumps(others.slice(first)) : latestJumpIndex(others),
      found: rulesIn(filter, parent).indexOf(jump),
    }
  })
  const isUpToDate =
    hasRules(filter, chain, accepts) &&
    [...copies].every(([name, rules]) => hasRules(filter, name, rules)) &&
    obsolete.length === 0 &&
    findJumpsToOurChain(filter, ours).length === places.length &&
    places.every(({ first, found, last }) => first <= found && found <= last)
  if (isUpToDate) return ''
  return formatRestoreScript('filter', [
    ...commandsToFillChains(new Map([...copies, [chain, accepts]])),
    ...commandsToRemoveChains(obsolete),
    ...findJumpsToOurChain(filter, ours).map((each) => `-D ${each}`),
    ...places.map(({ parent, first }) => `-I ${parent} ${first + 1} ${jump}`),
  ])
}

/**
 * Returns the input for `iptables-restore --noflush` that lets packets to `subnets` skip Docker's rules in the table
 * `raw`. The operator's rules that precede Docker's still apply. Empty if nothing has to change.
 */
export function scriptToPassDockersRawRules(
  raw: Filter,
  ours: AgentIptablesChain,
  { bridge, subnets }: Pick<Opening, 'bridge' | 'subnets'>,
): string {
  const accepts = subnets.map((subnet) => `${formatAddressMatch('-d', subnet)}-j ACCEPT`)
  const prerouting = rulesIn(raw, 'PREROUTING')
  const others = prerouting.filter((rule) => !isJumpTo(ours, rule))
  const firstDrop = others.findIndex((rule) => isDropOfDirectAccess(rule, bridge))
  const place = firstDrop < 0 ? others.length : firstDrop
  const found = prerouting.indexOf(ours.jump)
  const isUpToDate =
    hasRules(raw, ours.chain, accepts) &&
    findJumpsToOurChain(raw, ours).length === 1 &&
    found >= 0 &&
    found <= place
  if (isUpToDate) return ''
  return formatRestoreScript('raw', [
    ...commandsToFillChains(new Map([[ours.chain, accepts]])),
    ...findJumpsToOurChain(raw, ours).map((each) => `-D ${each}`),
    `-I PREROUTING ${place + 1} ${ours.jump}`,
  ])
}

/** Returns the `iptables-restore` input that removes our chains and the jumps to them. Empty if there are none. */
export function scriptToRemoveAcceptRules(
  table: Filter,
  ours: AgentIptablesChain,
  tableName: 'filter' | 'raw',
): string {
  const commands = [
    ...findJumpsToOurChain(table, ours).map((each) => `-D ${each}`),
    ...commandsToRemoveChains([
      ...(table.chains.has(ours.chain) ? [ours.chain] : []),
      ...copiedChainsIn(table, ours),
    ]),
  ]
  return commands.length > 0 ? formatRestoreScript(tableName, commands) : ''
}

export const strangersChainOf = ({ chain }: AgentIptablesChain): string => `${chain}-STRANGERS`

/** Returns the rules of our chain, exactly as `iptables-save` prints them. */
function acceptRules(opening: Opening, strangersChain: string): string[] {
  const { bridge, relay, family, strangers } = opening
  const pools = opening.pools && prefixesForIptables(opening.pools, family)
  const relayed = relay ? [`-i ${relay} -o ${relay} -j ACCEPT`] : []
  if (strangers.type === 'accept')
    return [...rulesAcceptingBridgeTraffic(bridge, pools), ...relayed]
  const inPools = (option: string): string[] =>
    pools?.map((pool: Prefix) => formatAddressMatch(option, pool)) ?? ['']
  // iptables prints the source before the destination, and the interfaces after both.
  const inbound = (match: string, action: string): string[] =>
    inPools('-d').map((to) =>
      [match.startsWith('-i') ? to + match : match + to, `-o ${bridge} ${action}`].join(''),
    )
  const sources = prefixesForIptables(opening.cluster, family)
  const admitted = [
    ...sources.map((source) => formatAddressMatch('-s', source)),
    ...(strangers.type === 'drop' ? strangers.exceptions : []),
  ]
  return [
    ...inPools('-s').map((from) => `${from}-i ${bridge} -j ACCEPT`),
    ...relayed,
    ...inbound('', '-m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT'),
    ...admitted.flatMap((match) => inbound(match, '-j ACCEPT')),
    ...(strangers.type === 'drop'
      ? [...inbound('', `-j ${strangersChain}`), ...inbound('', '-j DROP')]
      : []),
  ]
}

/**
 * Copies FORWARD to the chain `name`, without the jumps to Docker's chains and to those of starling's agents.
 *
 * The chains that it jumps to are copied too, because a jump from ours would keep their programs from deleting them.
 * ufw and the container runtimes keep theirs, so their later changes count even while no agent runs.
 */
function copyOperatorsRules(filter: Filter, name: string): Map<string, string[]> {
  const names = new Map([['FORWARD', name]])
  const nameOfCopy = (target: string): string => {
    if (!filter.chains.has(target) || /^(ufw6?-|KUBE-|CNI-|NETAVARK_)/.test(target)) return target
    if (!names.has(target)) names.set(target, `${name}-${names.size}`)
    return names.get(target) ?? target
  }
  const copies = new Map<string, string[]>()
  for (const [original, copy] of names) {
    const rules = rulesIn(filter, original).filter(
      (rule) => !/-[jg] (DOCKER|STARLING)\S*$/.test(rule),
    )
    copies.set(
      copy,
      rules.map((rule) => rule.replace(/(?<=-[jg] )\S+$/, nameOfCopy)),
    )
  }
  return copies
}

const copiedChainsIn = ({ chains }: Filter, ours: AgentIptablesChain): string[] =>
  [...chains.keys()].filter((name) => name.startsWith(strangersChainOf(ours)))

/** Counts the jumps of other starling agents at the start of `rules`. */
function countAgentJumps(rules: readonly string[]): number {
  const end = rules.findIndex(isForeignRule)
  return end < 0 ? rules.length : end
}

/**
 * Chooses the chains that should jump to our chain. The first choice is DOCKER-USER, which Docker provides for this
 * purpose. With kube-proxy, FORWARD is used instead, because our rules must not run before kube-proxy's.
 */
function chooseParentChains(filter: Filter, ours: AgentIptablesChain): string[] {
  const forward = rulesIn(filter, 'FORWARD')
  const usesDockerUser = forward.includes('-j DOCKER-USER') && filter.chains.has('DOCKER-USER')
  if (!usesDockerUser || forward.some((rule) => /-j KUBE-/.test(rule))) return ['FORWARD']
  const user = rulesIn(filter, 'DOCKER-USER').filter((rule) => !isJumpTo(ours, rule))
  // A RETURN or goto rule in DOCKER-USER lets packets leave that chain before they reach our jump. If there is one, as
  // in common ufw setups, also jump to our chain from FORWARD.
  const hasEarlyReturn = user
    .slice(0, latestJumpIndex(user))
    .some((rule) => /-j RETURN$|-g \S+$/.test(rule))
  return hasEarlyReturn ? ['DOCKER-USER', 'FORWARD'] : ['DOCKER-USER']
}

/**
 * True for a FORWARD rule that must run before our rule. That applies to the jump to DOCKER-USER and to kube-proxy's
 * rules, since both may reject packets on purpose.
 */
const mustPrecedeOurJump = (rule: string): boolean => /-j (KUBE-|DOCKER-USER$)/.test(rule)

/**
 * True for any rule except a jump to a starling agent's chain.
 *
 * In DOCKER-USER, each agent places its jump after all foreign rules. If two agents treated each other's jumps as
 * foreign, they would keep competing for the last position.
 */
const isForeignRule = (rule: string): boolean => !/-j STARLING(-\d+)?$/.test(rule)

/**
 * Returns the earliest index in `others` at which our jump rule may go: just after the last reachable rule that must
 * run before ours (`precedes`).
 */
const earliestJumpIndex = (
  others: readonly string[],
  precedes: (rule: string) => boolean,
): number => others.slice(0, latestJumpIndex(others)).findLastIndex(precedes) + 1

/** Returns the last position at which our rule still takes effect, which is before the first unconditional verdict. */
function latestJumpIndex(others: readonly string[]): number {
  const end = others.findIndex((rule) => /^-j (RETURN|ACCEPT|DROP|REJECT\b.*)$/.test(rule))
  return end < 0 ? others.length : end
}

/** Returns all rules that jump to our chain, each prefixed with the name of the chain that contains it. */
const findJumpsToOurChain = ({ rules }: Filter, ours: AgentIptablesChain): string[] =>
  [...rules].flatMap(([parent, all]) =>
    all.filter((rule) => isJumpTo(ours, rule)).map((rule) => `${parent} ${rule}`),
  )

const rulesIn = ({ rules }: Filter, chain: string): readonly string[] => rules.get(chain) ?? []

const hasRules = (table: Filter, chain: string, rules: readonly string[]): boolean =>
  table.chains.has(chain) && rulesIn(table, chain).join('\n') === rules.join('\n')

const commandsToFillChains = (chains: ReadonlyMap<string, readonly string[]>): string[] => [
  // With `--noflush` this line creates or empties a chain.
  ...chains.keys().map((name) => `:${name} - [0:0]`),
  ...[...chains].flatMap(([name, rules]) => rules.map((rule) => `-A ${name} ${rule}`)),
]

const commandsToRemoveChains = (names: readonly string[]): string[] =>
  ['-F', '-X'].flatMap((option) => names.map((name) => `${option} ${name}`))

const formatRestoreScript = (table: string, body: readonly string[]): string =>
  [`*${table}`, ...body, 'COMMIT', ''].join('\n')
