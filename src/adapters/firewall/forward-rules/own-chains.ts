/** Names the chains that starling adds to other programs' tables, and describes where the jumps to them belong. */

import type { BaseChain, FirewallChain } from '../evaluate-chains.ts'

/** The chains and jumps that starling wants in another program's table. */
export interface OwnChains {
  /** The rules of each chain, in the language of the table. */
  readonly chains: ReadonlyMap<string, readonly string[]>
  readonly jumps: readonly Jump[]
}

export const noChains: OwnChains = { chains: new Map(), jumps: [] }

/** The position after `index` rules of a chain. The jumps of starling's agents do not count. */
export interface Place {
  readonly chain: string
  readonly index: number
}

export interface Jump extends Place {
  readonly rule: string
}

export function iptablesChainNames(name: string): Record<'early' | 'late' | 'strangers', string> {
  const early = name.toUpperCase()
  return { early, late: `${early}-LATE`, strangers: `${early}-STRANGERS` }
}

export const nftChainNames = (name: string): Record<'early' | 'late', string> => ({
  early: `${name}-opening`,
  late: `${name}-late`,
})

/** True for a chain that the agent called `name` has added through iptables. */
export function isIptablesChainOf(name: string, chain: string): boolean {
  const { early, late, strangers } = iptablesChainNames(name)
  return chain === early || chain === late || chain.startsWith(strangers)
}

/** nft also removes our chains of iptables from a table that iptables cannot read, as after nft has restored it. */
export const isManagedThroughNft = (
  name: string,
  chain: string,
  table: { readonly isManaged: boolean },
): boolean =>
  Object.values(nftChainNames(name)).includes(chain) ||
  (!table.isManaged && isIptablesChainOf(name, chain))

export const isChainOfAnyAgent = (chain: string): boolean =>
  /^(STARLING(-\d+)?(-(LATE|PASS|STRANGERS).*)?|starling(-\d+)?-(opening|late))$/.test(chain)

/** Returns the chain or verdict at the end of an iptables rule. */
export const targetOf = (rule: string): string => /(?:^| )-[jg] (\S+)$/.exec(rule)?.[1] ?? ''

/** Returns the table of `base` as it would be without starling. */
export function withoutAgents(base: BaseChain): BaseChain {
  const strip = <T extends FirewallChain>(chain: T): T => ({
    ...chain,
    rules: chain.rules.filter(
      ({ action }) => !('chain' in action && isChainOfAnyAgent(action.chain)),
    ),
  })
  const others = [...base.tableChains].filter(([name]) => !isChainOfAnyAgent(name))
  return {
    ...strip(base),
    tableChains: new Map(others.map(([name, chain]) => [name, strip(chain)])),
  }
}
