/** Names the chains that starling adds to other programs' tables, and describes where the jumps to them belong. */

import type { BaseChain, FirewallChain, FirewallRule } from '../evaluate-chains.ts'
import { iptablesMatchForMark } from '../packet-match.ts'

/** The chains and jumps that starling wants in another program's table. */
export interface OwnChains {
  /** The rules of each chain, in the language of the table. */
  readonly chains: ReadonlyMap<string, readonly string[]>
  readonly jumps: readonly Jump[]
}

export const noChains: OwnChains = { chains: new Map(), jumps: [] }

/** The position after `index` rules of a chain, or at its very end for Infinity. The agents' jumps do not count. */
export interface Place {
  readonly chain: string
  readonly index: number
}

export interface Jump extends Place {
  readonly rule: string
}

type ChainNames = Record<'early' | 'late' | 'host', string>

export function iptablesChainNames(name: string): ChainNames & { strangers: string } {
  const early = name.toUpperCase()
  const late = `${early}-LATE`
  return { early, late, host: `${late}-HOST`, strangers: `${early}-STRANGERS` }
}

export const nftChainNames = (name: string): ChainNames => ({
  early: `${name}-opening`,
  late: `${name}-late`,
  host: `${name}-late-host`,
})

/** True for a chain that the agent called `name` has added through iptables, other than its pass chain. */
export function isIptablesChainOf(name: string, chain: string): boolean {
  const { early, late, strangers } = iptablesChainNames(name)
  return chain === early || chain.startsWith(late) || chain.startsWith(strangers)
}

/** nft also removes our chains of iptables from a table that iptables cannot read, as after nft has restored it. */
export const isManagedThroughNft = (
  name: string,
  chain: string,
  table: { readonly isManaged: boolean },
): boolean =>
  Object.values(nftChainNames(name)).some((each) => chain.startsWith(each)) ||
  (!table.isManaged && isIptablesChainOf(name, chain))

export const isChainOfAnyAgent = (chain: string): boolean =>
  /^(STARLING(-\d+)?(-(LATE|PASS|STRANGERS).*)?|starling(-\d+)?-(opening|late.*))$/.test(chain)

/** Stands before our jump in DOCKER-USER, because the jump would cost each of the cluster's packets 1 %. */
export const shortcutRule = `${iptablesMatchForMark('early', 'connection')} -j ACCEPT`

/** Returns the chain or verdict at the end of an iptables rule. The shortcut counts as a jump to our chain. */
export const targetOf = (rule: string): string =>
  rule === shortcutRule ? 'STARLING' : (/(?:^| )-[jg] (\S+)$/.exec(rule)?.[1] ?? '')

/** Like `targetOf`, for a parsed rule of either language. nft lists the shortcut's mark in decimal. */
export function targetChainOf({ action, text }: FirewallRule): string {
  if ('chain' in action) return action.chain
  return / DOCKER-USER\b.*mark (0x83000000|2197815296)\b/.test(text) ? 'STARLING' : ''
}

/** Returns the rules of other programs' chains that lead to a chain of ours. */
export const findJumps = <Rule>(
  chains: ReadonlyMap<string, readonly Rule[]>,
  target: (rule: Rule) => string,
  isOurs: (chain: string) => boolean,
): (Place & { rule: Rule })[] =>
  [...chains].flatMap(([chain, rules]) => {
    const targets = isChainOfAnyAgent(chain) ? [] : rules.map(target)
    const indexAt = (at: number) => at - targets.slice(0, at).filter(isChainOfAnyAgent).length
    return rules.flatMap((rule, at) =>
      isOurs(targets[at] ?? '') ? { chain, index: indexAt(at), rule } : [],
    )
  })

/**
 * Copies `rules` to the chain `name`. The chains that they lead to are copied too, because a jump from ours would keep
 * their programs from deleting them. `rulesOf` returns undefined for a target that is to stay as it is.
 */
export function copyChains(
  name: string,
  rules: readonly string[],
  rulesOf: (target: string) => readonly string[] | undefined,
): Map<string, readonly string[]> {
  const names = new Map<string, string>()
  const nameOfCopy = (target: string): string => {
    if (!names.has(target) && rulesOf(target)) names.set(target, `${name}-${names.size + 1}`)
    return names.get(target) ?? target
  }
  const copy = (originals: readonly string[] = []) =>
    originals.map((rule) => rule.replace(/(?<=-[jg] )\S+$|(?<=\b(jump|goto) )[^\s,]+/g, nameOfCopy))
  const copies = new Map([[name, copy(rules)]])
  for (const [original, each] of names) copies.set(each, copy(rulesOf(original)))
  return copies
}

/** Returns the table of `base` as it would be without starling. */
export function withoutAgents(base: BaseChain): BaseChain {
  const strip = <T extends FirewallChain>(chain: T): T => ({
    ...chain,
    rules: chain.rules.filter((rule) => !isChainOfAnyAgent(targetChainOf(rule))),
  })
  const others = [...base.tableChains].filter(([name]) => !isChainOfAnyAgent(name))
  return {
    ...strip(base),
    tableChains: new Map(others.map(([name, chain]) => [name, strip(chain)])),
  }
}
