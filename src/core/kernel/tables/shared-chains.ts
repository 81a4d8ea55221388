/**
 * Moves one table's filter rules into the base chains of another. Each filter chain costs every packet of the host as
 * much as three rules, and a rule cannot jump into another table.
 */

import {
  hostChainBases,
  type NftTableChain,
  type NftTableContents,
  type NftTableObjects,
} from './table.ts'

/** The `tenant` has its filter rules run by the chains of the `carrier`. */
export type TableRole = 'carrier' | 'tenant'

/**
 * Base chains of the same hook and priority become one, in which the carrier's rules come first, so those must
 * not end the chain for the tenant's packets. The tenant keeps its NAT chains, which see only the first packet of a connection. The two tables must not use the same names.
 */
export function shareChains({
  carrier,
  tenant,
}: Record<TableRole, NftTableContents>): Record<TableRole, NftTableContents> {
  const moved = objectsOfChainType(tenant, 'filter')
  const added = moved.chains.filter((chain) => !counterpartOf(chain, carrier))
  const joined = carrier.chains.flatMap((chain) => {
    const other = counterpartOf(chain, moved)
    return other ? joinChains(chain, other.rules) : chain
  })
  return {
    carrier: { ...carrier, sets: [...carrier.sets, ...moved.sets], chains: [...added, ...joined] },
    tenant: { ...tenant, ...objectsOfChainType(tenant, 'nat'), marker: /\b[ds]nat / },
  }
}

/** Every forwarded packet passes `prerouting`. One comparison with the bits that all its ports share gets most past it. */
function joinChains(chain: NftTableChain, ofTenant: readonly string[]): NftTableChain[] {
  const rules = [...chain.rules, ...ofTenant]
  const ports = rules.map((rule) => Number(/^th dport (\d+) /.exec(rule)?.[1]))
  if (chain.base !== hostChainBases.prerouting || ports.some(Number.isNaN))
    return [{ ...chain, rules }]
  const [first = 0] = ports
  const mask = ports.reduce((common, port) => common & ~(port ^ first), 0xffff)
  const name = `${chain.name}-ports`
  return [
    { name, rules },
    { ...chain, rules: [`th dport & ${mask} == ${first & mask} goto ${name}`] },
  ]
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
