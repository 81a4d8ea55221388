/**
 * Reads the `filter` table from the output of `iptables-save`, and finds the changes that let the bridge's packets
 * pass.
 */

import type { Opening } from '../../core/kernel/resources.ts'
import type { SavedTable as Filter } from './flavours.ts'
import { bridgeRules, hasDockerChains, hasPassChain } from './transit/pass-chain.ts'

export interface OwnRules {
  readonly chain: string
  readonly jump: string
}

export const ownRulesOf = (name: string): OwnRules => {
  const chain = name.toUpperCase()
  return { chain, jump: `-m comment --comment ${name} -j ${chain}` }
}

/** True if other programs' rules may drop forwarded packets. */
export const isRestrictive = (filter: Filter, ours: OwnRules): boolean =>
  (filter.chains.get('FORWARD') ?? 'ACCEPT') !== 'ACCEPT' ||
  rulesIn(filter, 'FORWARD').some((rule) => !leadsTo(ours, rule))

export const isOpened = (filter: Filter, ours: OwnRules): boolean =>
  jumpsIn(filter, ours).length > 0

/** nft omits the comment when it saves and restores our rule, possibly next to the original one. */
const leadsTo = ({ chain }: OwnRules, rule: string): boolean =>
  ['-j', '-g'].some((word) => ` ${rule}`.endsWith(` ${word} ${chain}`))

/** Returns the input for `iptables-restore --noflush`. Empty if nothing has to change. */
export function openingLines(
  filter: Filter,
  ours: OwnRules,
  { bridge, relay, pools }: Opening,
): string {
  const { chain, jump } = ours
  const hasDockersPolicy = hasDockerChains(filter) || hasPassChain(filter)
  const accepts = bridgeRules(bridge, hasDockersPolicy ? pools : undefined)
  if (relay) accepts.push(`-i ${relay} -o ${relay} -j ACCEPT`)
  const places = parentsIn(filter, ours).map((parent) => {
    const others = rulesIn(filter, parent).filter((rule) => !leadsTo(ours, rule))
    const first = firstPlaceAmong(others, parent === 'FORWARD' ? precedesInForward : isOperators)
    return {
      parent,
      first,
      last: lastPlaceAmong(others),
      found: rulesIn(filter, parent).indexOf(jump),
    }
  })
  const isRight =
    rulesIn(filter, chain).join('\n') === accepts.join('\n') &&
    jumpsIn(filter, ours).length === places.length &&
    places.every(({ first, found, last }) => first <= found && found <= last)
  if (isRight) return ''
  return lines([
    // With `--noflush` this line creates or empties the chain.
    `:${chain} - [0:0]`,
    ...accepts.map((rule) => `-A ${chain} ${rule}`),
    ...jumpsIn(filter, ours).map((each) => `-D ${each}`),
    ...places.map(({ parent, first }) => `-I ${parent} ${first + 1} ${jump}`),
  ])
}

/** Returns an empty text if none of our rules exist. */
export function closingLines(filter: Filter, ours: OwnRules): string {
  const { chain } = ours
  if (!filter.chains.has(chain) && !isOpened(filter, ours)) return ''
  return lines([
    ...jumpsIn(filter, ours).map((each) => `-D ${each}`),
    ...(filter.chains.has(chain) ? [`-F ${chain}`, `-X ${chain}`] : []),
  ])
}

/** Docker leaves DOCKER-USER to operators and applies it first, which may be before kube-proxy's chains. */
function parentsIn(filter: Filter, ours: OwnRules): string[] {
  const forward = rulesIn(filter, 'FORWARD')
  const isAsked = forward.includes('-j DOCKER-USER') && filter.chains.has('DOCKER-USER')
  if (!isAsked || forward.some((rule) => /-j KUBE-/.test(rule))) return ['FORWARD']
  const user = rulesIn(filter, 'DOCKER-USER').filter((rule) => !leadsTo(ours, rule))
  // Some packets leave the chain before our rule, as with the usual rules for ufw.
  const isLeftEarly = user
    .slice(0, lastPlaceAmong(user))
    .some((rule) => /-j RETURN$|-g \S+$/.test(rule))
  return isLeftEarly ? ['DOCKER-USER', 'FORWARD'] : ['DOCKER-USER']
}

/** kube-proxy enforces source ranges, and rejects empty Services. */
const precedesInForward = (rule: string): boolean => /-j (KUBE-|DOCKER-USER$)/.test(rule)

/** Two agents must not compete for the last place. */
const isOperators = (rule: string): boolean => !/-j STARLING(-\d+)?$/.test(rule)

/** Counts the rules that must come before ours. */
const firstPlaceAmong = (others: readonly string[], precedes: (rule: string) => boolean): number =>
  others.slice(0, lastPlaceAmong(others)).findLastIndex(precedes) + 1

/**
 * Counts the rules before the first one that ends the chain. If other programs insert rules before ours, they stay
 * there.
 */
function lastPlaceAmong(others: readonly string[]): number {
  const end = others.findIndex((rule) => /^-j (RETURN|ACCEPT|DROP|REJECT\b.*)$/.test(rule))
  return end < 0 ? others.length : end
}

/** Returns all rules that lead to our chain, each with the name of its own chain. */
const jumpsIn = ({ rules }: Filter, ours: OwnRules): string[] =>
  [...rules].flatMap(([parent, all]) =>
    all.filter((rule) => leadsTo(ours, rule)).map((rule) => `${parent} ${rule}`),
  )

const rulesIn = ({ rules }: Filter, chain: string): readonly string[] => rules.get(chain) ?? []

const lines = (body: readonly string[]): string => ['*filter', ...body, 'COMMIT', ''].join('\n')
