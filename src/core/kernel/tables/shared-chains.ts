/**
 * Moves one table's filter rules into the base chains of another. Each filter chain costs every packet of the host as
 * much as three rules, and a rule cannot jump into another table.
 */

import type { NftTableChain, NftTableContents, NftTableObjects } from './table.ts'

/** The `tenant` has its filter rules run by the chains of the `carrier`. */
export type TableRole = 'carrier' | 'tenant'

/**
 * Base chains of the same hook and priority become one, in which the tenant's rules come first. The tenant keeps its
 * NAT chains, which see only the first packet of a connection. The two tables must not use the same names.
 */
export function shareChains({
  carrier,
  tenant,
}: Record<TableRole, NftTableContents>): Record<TableRole, NftTableContents> {
  const moved = objectsOfChainType(tenant, 'filter')
  const added = moved.chains.filter((chain) => !counterpartOf(chain, carrier))
  const joined = carrier.chains.map((chain) => {
    const other = counterpartOf(chain, moved)
    return other ? { ...chain, rules: [...other.rules, ...chain.rules] } : chain
  })
  return {
    carrier: { ...carrier, sets: [...carrier.sets, ...moved.sets], chains: [...added, ...joined] },
    tenant: { ...tenant, ...objectsOfChainType(tenant, 'nat'), marker: /\b[ds]nat / },
  }
}

const counterpartOf = (
  { base }: NftTableChain,
  table: NftTableObjects,
): NftTableChain | undefined =>
  base === undefined ? undefined : table.chains.find((other) => other.base === base)

/** Returns the base chains of this type, with all chains and sets that they use. */
function objectsOfChainType(
  { sets, chains }: NftTableObjects,
  type: 'filter' | 'nat',
): NftTableObjects {
  const used = new Set(chains.filter(({ base }) => base?.startsWith(`type ${type} `)))
  // The loop also visits the chains that it adds.
  for (const { rules } of used)
    for (const target of chains)
      if (rules.some((rule) => rule.endsWith(`jump ${target.name}`))) used.add(target)
  const words = new Set([...used].flatMap(({ rules }) => rules.join(' ').split(' ')))
  return {
    sets: sets.filter(({ name }) => words.has(`@${name}`)),
    chains: chains.filter((chain) => used.has(chain)),
  }
}
