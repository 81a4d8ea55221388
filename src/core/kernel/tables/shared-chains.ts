/**
 * Moves the shared base chains of *tenant* tables into their *carrier*. Each filter chain costs every packet of the host
 * as much as three rules, and a rule cannot jump into another table.
 */

import {
  hostChains,
  type NftTableChain,
  type NftTableContents,
  type NftTableObjects,
} from './table.ts'

/** Returns the tenant's shared base chains, with all chains and sets that they use. */
export function sharedObjectsOf({ sets, chains }: NftTableObjects): NftTableObjects {
  const shared = new Set(chains.filter(({ isShared }) => isShared))
  // The loop also visits the chains that it adds.
  for (const { rules } of shared)
    for (const target of chains)
      if (rules.some((rule) => rule.endsWith(`jump ${target.name}`))) shared.add(target)
  const moved = chains.filter((chain) => shared.has(chain))
  return { sets: setsUsedBy(moved, sets), chains: moved }
}

/** Returns what stays in a tenant's table while the carrier runs its shared chains. */
export function withoutSharedObjects(tenant: NftTableContents): NftTableContents {
  const shared = sharedObjectsOf(tenant)
  const chains = tenant.chains.filter((chain) => !shared.chains.includes(chain))
  const stillUsed = setsUsedBy(chains, shared.sets)
  const sets = tenant.sets.filter((set) => !shared.sets.includes(set) || stillUsed.includes(set))
  return { ...tenant, sets, chains }
}

/**
 * Base chains of the same hook become one, in which the carrier's rules come first. No table's rules may end the chain
 * for another's packets, and the tables must not use the same names otherwise.
 */
export function carry(
  carrier: NftTableContents,
  tenants: readonly NftTableObjects[],
): NftTableContents {
  const all = [carrier, ...tenants]
  const byName = Map.groupBy(
    all.flatMap(({ chains }) => chains),
    ({ name }) => name,
  )
  return {
    ...carrier,
    sets: all.flatMap(({ sets }) => sets),
    chains: [...byName.values()].flatMap(([first, ...others]) =>
      first && others.length > 0 ? joinChains(first, others) : (first ?? []),
    ),
  }
}

/** Every forwarded packet passes `prerouting`. One comparison with the bits that all its ports share gets most past it. */
function joinChains(chain: NftTableChain, others: readonly NftTableChain[]): NftTableChain[] {
  const rules = [chain, ...others].flatMap((each) => each.rules)
  const ports = rules.map((rule) => Number(/^th dport (\d+) /.exec(rule)?.[1]))
  if (chain.name !== hostChains.prerouting.name || ports.some(Number.isNaN))
    return [{ ...chain, rules }]
  const [first = 0] = ports
  const mask = ports.reduce((common, port) => common & ~(port ^ first), 0xffff)
  const name = `${chain.name}-ports`
  return [
    { name, rules },
    { ...chain, rules: [`th dport & ${mask} == ${first & mask} goto ${name}`] },
  ]
}

function setsUsedBy(
  chains: readonly NftTableChain[],
  sets: NftTableObjects['sets'],
): NftTableObjects['sets'] {
  const words = new Set(chains.flatMap(({ rules }) => rules.join(' ').split(' ')))
  return sets.filter(({ name }) => words.has(`@${name}`))
}
