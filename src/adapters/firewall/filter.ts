/**
 * Reads the `filter` table from the output of `iptables-save`, and finds the changes that let the bridge's packets
 * pass.
 */

import type { Opening } from '../../core/kernel/resources.ts'
import type { SavedTable as Filter } from './flavours.ts'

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
export function openingLines(filter: Filter, ours: OwnRules, { bridge, relay }: Opening): string {
  const { chain, jump } = ours
  const accepts = [`-i ${bridge} -j ACCEPT`, `-o ${bridge} -j ACCEPT`]
  if (relay) accepts.push(`-i ${relay} -o ${relay} -j ACCEPT`)
  const parent = parentIn(filter)
  const others = rulesIn(filter, parent).filter((rule) => !leadsTo(ours, rule))
  const last = lastPlaceAmong(others)
  const first = parent === 'FORWARD' ? firstPlaceAmong(others) : 0
  const place = rulesIn(filter, parent).indexOf(jump)
  const isRight =
    rulesIn(filter, chain).join('\n') === accepts.join('\n') &&
    jumpsIn(filter, ours).join() === `${parent} ${jump}` &&
    first <= place &&
    place <= last
  if (isRight) return ''
  return lines([
    // With `--noflush` this line creates or empties the chain.
    `:${chain} - [0:0]`,
    ...accepts.map((rule) => `-A ${chain} ${rule}`),
    ...jumpsIn(filter, ours).map((each) => `-D ${each}`),
    // In DOCKER-USER, the operator's own rules come first.
    `-I ${parent} ${(parent === 'FORWARD' ? first : last) + 1} ${jump}`,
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

/** Docker leaves this chain to operators and applies it first, which may be before kube-proxy's chains. */
function parentIn(filter: Filter): string {
  const forward = rulesIn(filter, 'FORWARD')
  const isAsked = forward.includes('-j DOCKER-USER') && filter.chains.has('DOCKER-USER')
  return isAsked && !forward.some((rule) => /-j KUBE-/.test(rule)) ? 'DOCKER-USER' : 'FORWARD'
}

/** Counts the rules that must come before ours: kube-proxy enforces source ranges, and rejects empty Services. */
const firstPlaceAmong = (others: readonly string[]): number =>
  others
    .slice(0, lastPlaceAmong(others))
    .findLastIndex((rule) => /-j (KUBE-|DOCKER-USER$)/.test(rule)) + 1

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
