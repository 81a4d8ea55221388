/** Computes the changes that give a table of iptables the planned chains of starling. */

import type { IptablesTable } from '../iptables-variants.ts'
import { findJumps, isChainOfAnyAgent, type Jump, type OwnChains, targetOf } from './own-chains.ts'

type IsOurs = (chain: string) => boolean

/** Returns the lines for `iptables-restore --noflush`. Empty if nothing has to change. */
export function iptablesScriptFor(
  table: IptablesTable,
  isOurs: IsOurs,
  wanted: OwnChains,
): string[] {
  const outdated = [...wanted.chains].filter(
    ([chain, rules]) =>
      !table.chains.has(chain) || rulesIn(table, chain).join('\n') !== rules.join('\n'),
  )
  const obsolete = [...table.chains.keys()].filter(
    (chain) => isOurs(chain) && !wanted.chains.has(chain),
  )
  const existing = findJumps(table.rules, targetOf, isOurs)
  const keyOf = (jumps: readonly Jump[]) =>
    jumps
      .map(
        ({ chain, index, rule }) =>
          `${chain} ${Math.min(index, foreignRulesIn(table, chain).length)} ${rule}`,
      )
      .sort()
      .join('\n')
  // Insert from the bottom up, because each insertion renumbers the rules below it.
  const insertions = wanted.jumps
    .toSorted((a, b) => a.index - b.index)
    .toReversed()
    .map((jump) =>
      Number.isFinite(jump.index)
        ? `-I ${jump.chain} ${ruleNumberOf(jump, table, isOurs)} ${jump.rule}`
        : `-A ${jump.chain} ${jump.rule}`,
    )
  const deletions = existing.map(({ chain, rule }) => `-D ${chain} ${rule}`)
  return [
    ...outdated.map(([chain]) => (table.chains.has(chain) ? `-F ${chain}` : `-N ${chain}`)),
    ...outdated.flatMap(([chain, rules]) => rules.map((rule) => `-A ${chain} ${rule}`)),
    ...(keyOf(existing) === keyOf(wanted.jumps) ? [] : [...deletions, ...insertions]),
    ...['-F', '-X'].flatMap((option) => obsolete.map((chain) => `${option} ${chain}`)),
  ]
}

export const foreignRulesIn = (table: IptablesTable, chain: string): string[] =>
  rulesIn(table, chain).filter(isForeign)

/** Returns the number that `-I` needs once the agent's old jumps are deleted. */
function ruleNumberOf({ chain, index }: Jump, table: IptablesTable, isOurs: IsOurs): number {
  const remaining = rulesIn(table, chain).filter((rule) => !isOurs(targetOf(rule)))
  const foreignNumbers = remaining.flatMap((rule, at) => (isForeign(rule) ? at + 1 : []))
  return (foreignNumbers[index - 1] ?? 0) + 1
}

const isForeign = (rule: string): boolean => !isChainOfAnyAgent(targetOf(rule))

const rulesIn = ({ rules }: IptablesTable, chain: string): readonly string[] =>
  rules.get(chain) ?? []
