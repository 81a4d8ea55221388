/** Computes the state of each cell in the pool map, the grid that shows an address pool's subnets. */

import { addressBitLength } from '../../../core/ip/address.ts'
import { prefix } from '../../../core/ip/prefix.ts'
import type { ClaimOnPoolMap, ExcludedPrefixInfo, WebPageTables } from '../messages.ts'
import type { PoolMapLayout } from '../pool-map.ts'
import type { ClientSnapshot } from './snapshot.ts'

/**
 * The states of a cell in the grid that shows an address pool, most severe first. If a cell covers several subnets, it
 * shows the most severe of their states.
 */
export const subnetDisplayStates = [
  'contested',
  'host-down',
  'agent-down',
  'suspect',
  'own',
  'tentative',
  'confirmed',
  'left',
  'excluded',
  'free',
] as const
export type MapCellState = (typeof subnetDisplayStates)[number]

export interface PoolCell {
  readonly state: MapCellState
  /** The claims in this cell, winning claim first. */
  readonly claims: readonly ClaimOnPoolMap[]
  readonly excluded: ExcludedPrefixInfo | undefined
  /** The name of a node that held this subnet earlier, while the page was open. Empty if there was none. */
  readonly former: string
}

export function buildPoolMapCells(
  pool: number,
  {
    pools,
    lists,
    formerHolders,
  }: Pick<ClientSnapshot, 'formerHolders'> & {
    readonly pools: readonly PoolMapLayout[]
    readonly lists: Pick<WebPageTables, 'nodes' | 'claims' | 'excluded'>
  },
): readonly PoolCell[] {
  const layout = pools[pool]
  if (!layout) return []
  const claims = groupByCell(lists.claims, pool)
  const excluded = groupByCell(lists.excluded, pool)
  return Array.from({ length: 2 ** layout.cellBits }, (_, at) => {
    const cellClaims = (claims.get(at) ?? []).toSorted(winnerFirst)
    const formerName =
      formerHolders.size === 0 ? '' : (formerHolders.get(prefixOfPoolMapCell(layout, at)) ?? '')
    const [exclusion] = excluded.get(at) ?? []
    const states = cellClaims.map((claim) => stateOf(claim, lists))
    if (isContested(cellClaims)) states.push('contested')
    const state =
      subnetDisplayStates.find((each) => states.includes(each)) ??
      (exclusion ? 'excluded' : formerName === '' ? 'free' : 'left')
    return { state, claims: cellClaims, excluded: exclusion, former: formerName }
  })
}

export function prefixOfPoolMapCell(
  { family, first, cellLength }: PoolMapLayout,
  cellIndex: number,
): string {
  const size = BigInt(addressBitLength(family) - cellLength)
  return prefix(family, BigInt(first) + (BigInt(cellIndex) << size), cellLength).text
}

/** Describes a cell, such as `172.16.4.0/22, confirmed, node-7`. */
export function describePoolMapCell(
  layout: PoolMapLayout,
  cellIndex: number,
  cell: PoolCell,
): string {
  const { claims, excluded, former, state } = cell
  const [claim] = claims
  const parts = [prefixOfPoolMapCell(layout, cellIndex), cellStateLabels[state]]
  if (claim) parts.push(claim.name, claims.length > 1 ? `and ${claims.length - 1} more` : '')
  else if (excluded) parts.push(`by ${excluded.by.join(', ')}`)
  else if (former !== '') parts.push(`of ${former}`)
  return parts.filter((part) => part !== '').join(', ')
}

export const cellStateLabels: Readonly<Record<MapCellState, string>> = {
  own: 'this node',
  confirmed: 'confirmed',
  tentative: 'tentative',
  suspect: 'suspect',
  'agent-down': 'agent down',
  'host-down': 'host down',
  contested: 'contested',
  left: 'left or leaving',
  excluded: 'excluded',
  free: 'free',
}

function stateOf(
  { node, own, state }: ClaimOnPoolMap,
  { nodes }: Pick<WebPageTables, 'nodes'>,
): MapCellState {
  const holder = nodes.get(node)
  const liveness = own ? 'alive' : (holder?.liveness ?? 'alive')
  if (liveness === 'suspect' || liveness === 'agent-down') return liveness
  if (liveness !== 'alive') return 'host-down'
  if (state === 'tentative') return 'tentative'
  if (own) return 'own'
  return holder?.draining ? 'left' : 'confirmed'
}

/**
 * True if a subnet claim in this map cell has lost to a conflicting claim. Having several claims is not a conflict in
 * itself, because one cell may cover several subnets.
 */
const isContested = (claims: readonly ClaimOnPoolMap[]): boolean =>
  claims.some(({ standing }) => standing !== 'winner')

const winnerFirst = (a: ClaimOnPoolMap, b: ClaimOnPoolMap): number =>
  Number(b.standing === 'winner') - Number(a.standing === 'winner')

function groupByCell<R extends { pool: number; at: number; span: number }>(
  rows: ReadonlyMap<string, R>,
  pool: number,
): ReadonlyMap<number, readonly R[]> {
  const cells = new Map<number, R[]>()
  for (const row of rows.values()) {
    if (row.pool !== pool) continue
    for (let at = row.at; at < row.at + row.span; at += 1) {
      const there = cells.get(at)
      if (there) there.push(row)
      else cells.set(at, [row])
    }
  }
  return cells
}
