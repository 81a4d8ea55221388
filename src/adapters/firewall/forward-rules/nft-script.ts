/** Computes the changes that give another program's table of nftables the planned chains of starling. */

import type { NftRule, NftTable } from '../nft-chains.ts'
import {
  findJumps,
  isChainOfAnyAgent,
  type OwnChains,
  type Place,
  targetChainOf,
} from './own-chains.ts'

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
    ...findJumps(table.chains, targetChainOf, isOurs).map(
      ({ chain, rule }) => `delete rule ${tableName} ${chain} handle ${rule.handle}`,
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
export function hasShapeOf({ table, isOurs }: OpenedNftTable, wanted: OwnChains): boolean {
  const keyOf = (
    chains: Iterable<readonly [string, readonly unknown[]]>,
    jumps: readonly Place[],
  ) =>
    [
      ...[...chains].map(([chain, rules]) => `${chain} has ${rules.length}`),
      ...jumps.map((jump) => `${jump.chain} before ${handleAfter(jump, table)}`),
    ]
      .sort()
      .join()
  // The parser makes several rules of a verdict map, but they share a handle.
  const existing = [...table.chains]
    .filter(([chain]) => isOurs(chain))
    .map(([chain, rules]) => [chain, [...new Set(rules.map(({ handle }) => handle))]] as const)
  const jumps = findJumps(table.chains, targetChainOf, isOurs)
  return keyOf(existing, jumps) === keyOf(wanted.chains, wanted.jumps)
}

const handleAfter = ({ chain, index }: Place, { chains }: NftTable): number | undefined =>
  chains.get(chain)?.filter(isForeign)[index]?.handle

const isForeign = (rule: NftRule): boolean => !isChainOfAnyAgent(targetChainOf(rule))
