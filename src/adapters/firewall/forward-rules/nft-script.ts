/** Computes the changes that give another program's table of nftables the planned chains of starling. */

import type { NftRule, NftTable } from '../nft-chains.ts'
import { isChainOfAnyAgent, type OwnChains, type Place, targetChainOf } from './own-chains.ts'

export interface OpenedNftTable {
  /** The family and name, such as `inet filter`. */
  readonly tableName: string
  readonly table: NftTable
  /** True for the chains that this agent manages through nft. */
  isOurs(chain: string): boolean
}

/** Returns the commands that replace all our chains and jumps, for one transaction. */
export function nftScriptFor(opened: OpenedNftTable, wanted: OwnChains): string[] {
  const { tableName, table, isOurs } = opened
  const existing = [...table.chains.keys()].filter(isOurs)
  return [
    ...findJumpsInNftTable(opened).map(
      ({ chain, handle }) => `delete rule ${tableName} ${chain} handle ${handle}`,
    ),
    ...existing.map((chain) => `flush chain ${tableName} ${chain}`),
    ...existing
      .filter((chain) => !wanted.chains.has(chain))
      .map((chain) => `delete chain ${tableName} ${chain}`),
    ...[...wanted.chains.keys()]
      .filter((chain) => !table.chains.has(chain))
      .map((chain) => `add chain ${tableName} ${chain}`),
    ...[...wanted.chains].flatMap(([chain, rules]) =>
      rules.map((rule) => `add rule ${tableName} ${chain} ${rule}`),
    ),
    ...wanted.jumps.map((jump) => {
      const next = handleAfter(jump, table)
      return next === undefined
        ? `add rule ${tableName} ${jump.chain} ${jump.rule}`
        : `insert rule ${tableName} ${jump.chain} position ${next} ${jump.rule}`
    }),
  ]
}

/** True if the table has the wanted chains and jumps. nft does not list rules as they were written, so they are counted. */
export function hasShapeOf(opened: OpenedNftTable, wanted: OwnChains): boolean {
  const { table, isOurs } = opened
  const keyOf = (chains: Iterable<[string, readonly unknown[]]>, jumps: readonly Place[]) =>
    [
      ...[...chains].map(([chain, rules]) => `${chain} has ${rules.length}`),
      ...jumps.map((jump) => `${jump.chain} before ${handleAfter(jump, table)}`),
    ]
      .sort()
      .join()
  // The parser makes several rules of a verdict map, but they share a handle.
  const existing = [...table.chains]
    .filter(([chain]) => isOurs(chain))
    .map(([chain, rules]): [string, number[]] => [
      chain,
      [...new Set(rules.map(({ handle }) => handle))],
    ])
  return keyOf(existing, findJumpsInNftTable(opened)) === keyOf(wanted.chains, wanted.jumps)
}

export const findJumpsInNftTable = ({
  table,
  isOurs,
}: OpenedNftTable): (Place & Pick<NftRule, 'handle'>)[] =>
  [...table.chains]
    .filter(([chain]) => !isOurs(chain))
    .flatMap(([chain, rules]) =>
      rules.flatMap((rule, at) => {
        if (!isOurs(targetChainOf(rule))) return []
        const index = rules.slice(0, at).filter(isForeign).length
        return { chain, index, handle: rule.handle }
      }),
    )

const handleAfter = ({ chain, index }: Place, { chains }: NftTable): number | undefined =>
  chains.get(chain)?.filter(isForeign)[index]?.handle

const isForeign = (rule: NftRule): boolean => !isChainOfAnyAgent(targetChainOf(rule))
