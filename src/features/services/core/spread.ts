/**
 * Writes the maps and chains that draw one of a service's containers. nft up to 1.0.2 cannot join an address and a random
 * number into one key. So the first container of every service is in one map, the second in the next, and so on.
 */

import type { Address, Family } from '../../../core/ip/address.ts'
import { inBlocks } from '../../../core/kernel/tables/parts.ts'
import { ip, type TableChain, type TableObjects } from '../../../core/kernel/tables/table.ts'

/** Where one address leads, with its parts of the table, which are computed only when it changes. */
export interface Spread {
  readonly address: Address
  readonly targets: readonly Address[]
  readonly verdict: string
  /** One for each map. */
  readonly elements: readonly string[]
  readonly chain?: TableChain
}

/** The kernel searches its maps one by one whenever the table changes. So a larger service gets a chain of its own. */
const mapsMax = 32

export function spreadOf(address: Address, targets: readonly Address[]): Spread {
  const { family: v, value } = address
  if (targets.length > mapsMax) {
    const chain = { name: `large${v}_${value.toString(16)}`, rules: drawAmong(targets) }
    return { address, targets, verdict: `goto ${chain.name}`, elements: [], chain }
  }
  const verdict = targets.length > 0 ? `goto ${pickChain(v, targets.length)}` : 'goto refuse'
  return {
    address,
    targets,
    verdict,
    elements: targets.map(({ text }) => `${address.text} : ${text}`),
  }
}

export function spreadObjects(spreads: readonly Spread[], v: Family): TableObjects {
  const blocks = blocksOfSpreads(spreads, v)
  const counts = [...new Set(blocks.flatMap((block) => block.counts))].sort((a, b) => a - b)
  const maps = Array.from({ length: Math.max(0, ...counts) }, (_, at) => backendMap(v, at, []))
  const lookups = maps.map(({ name }) => `dnat ${ip[v]} to ${ip[v]} daddr map @${name}`)
  return {
    sets: [serviceMap(v, []), ...maps],
    chains: counts.map((count) => ({
      name: pickChain(v, count),
      rules: draw(lookups.slice(0, count)),
    })),
    parts: blocks.map(({ part }) => part),
  }
}

const blocksOfSpreads = inBlocks(
  ({ address }: Spread) => address.text,
  (spreads, v: Family) => {
    const counts = [...new Set(spreads.map(({ elements }) => elements.length).filter(Boolean))]
    const maps = Array.from({ length: Math.max(0, ...counts) }, (_, at) =>
      backendMap(
        v,
        at,
        spreads.flatMap(({ elements }) => elements[at] ?? []),
      ),
    )
    const chains = spreads.flatMap(({ chain }) => chain ?? [])
    return { counts, part: { sets: [serviceMap(v, spreads), ...maps], chains } }
  },
)

const serviceMap = (v: Family, spreads: readonly Spread[]) => ({
  name: `services${v}`,
  type: `type ipv${v}_addr : verdict`,
  elements: spreads.map(({ address, verdict }) => `${address.text} : ${verdict}`),
})

const backendMap = (v: Family, position: number, elements: readonly string[]) => ({
  name: `backends${v}_${position}`,
  type: `type ipv${v}_addr : ipv${v}_addr`,
  elements,
})

export const drawAmong = (targets: readonly Address[]): string[] =>
  draw(targets.map(({ family, text }) => `dnat ${ip[family]} to ${text}`))

/** Gives each statement the same chance. The first comes last, because its map has the service for longest. */
const draw = (statements: readonly string[]): string[] =>
  statements
    .map((statement, at) =>
      at === 0 ? statement : `numgen random mod ${at + 1} == 0 ${statement}`,
    )
    .reverse()

const pickChain = (v: Family, count: number): string => `pick${v}_${count}`
