/** Computes the changes to the iptables `filter` table that allow forwarding to and from the bridge. */

import type { RulesToAcceptForwardedTraffic } from '../../core/kernel/resources.ts'
import type { IptablesTable as Filter } from './iptables-variants.ts'
import {
  hasDockerChains,
  hasStarlingPassChain,
  rulesAcceptingBridgeTraffic,
} from './transit/pass-chain.ts'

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
  { bridge, relay, pools }: RulesToAcceptForwardedTraffic,
): string {
  const { chain, jump } = ours
  const hasDockersPolicy = hasDockerChains(filter) || hasStarlingPassChain(filter)
  const accepts = rulesAcceptingBridgeTraffic(bridge, hasDockersPolicy ? pools : undefined)
  if (relay) accepts.push(`-i ${relay} -o ${relay} -j ACCEPT`)
  const places = chooseParentChains(filter, ours).map((parent) => {
    const others = rulesIn(filter, parent).filter((rule) => !isJumpTo(ours, rule))
    const first = earliestJumpIndex(
      others,
      parent === 'FORWARD' ? mustPrecedeOurJump : isForeignRule,
    )
    return {
      parent,
      first,
      last: latestJumpIndex(others),
      found: rulesIn(filter, parent).indexOf(jump),
    }
  })
  const isUpToDate =
    rulesIn(filter, chain).join('\n') === accepts.join('\n') &&
    findJumpsToOurChain(filter, ours).length === places.length &&
    places.every(({ first, found, last }) => first <= found && found <= last)
  if (isUpToDate) return ''
  return formatRestoreScript([
    // With `--noflush` this line creates or empties the chain.
    `:${chain} - [0:0]`,
    ...accepts.map((rule) => `-A ${chain} ${rule}`),
    ...findJumpsToOurChain(filter, ours).map((each) => `-D ${each}`),
    ...places.map(({ parent, first }) => `-I ${parent} ${first + 1} ${jump}`),
  ])
}

/** Returns the `iptables-restore` input that removes our chain and the jumps to it. Empty if neither exists. */
export function scriptToRemoveAcceptRules(filter: Filter, ours: AgentIptablesChain): string {
  const { chain } = ours
  if (!filter.chains.has(chain) && !hasJumpToAgentChain(filter, ours)) return ''
  return formatRestoreScript([
    ...findJumpsToOurChain(filter, ours).map((each) => `-D ${each}`),
    ...(filter.chains.has(chain) ? [`-F ${chain}`, `-X ${chain}`] : []),
  ])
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

const formatRestoreScript = (body: readonly string[]): string =>
  ['*filter', ...body, 'COMMIT', ''].join('\n')
