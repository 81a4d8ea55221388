/** Sums up the health of all hosts. */

import { formatCountedNoun } from '../../core/text/format-list.ts'
import type { ClusterHealthResponse } from '../../wire/proto/starling.ts'
import type { StatusSummary } from './summary.ts'

type HostStateStyle = Omit<StatusSummary, 'text'>

const stylesByState: ReadonlyMap<string, HostStateStyle> = new Map([
  ['ok', { tone: 'good', label: 'OK' }],
  ['problems', { tone: 'warn', label: 'problems' }],
  ['not-converged', { tone: 'bad', label: 'not converged' }],
])

export const displayStyleForHostState = (state: string): HostStateStyle =>
  stylesByState.get(state) ?? { tone: 'bad', label: 'unknown' }

export function summarizeClusterHealth({ well, hosts }: ClusterHealthResponse): StatusSummary {
  const all = formatCountedNoun(hosts.length, 'host')
  if (well) {
    const text = hosts.length === 1 ? 'the only host is well' : `all ${all} are well`
    return { tone: 'good', label: 'OK', text }
  }
  const counts = [...Map.groupBy(hosts, ({ state }) => state)].map(
    ([state, { length }]) =>
      `${length} ${state === 'problems' ? 'with problems' : displayStyleForHostState(state).label}`,
  )
  const isBad = hosts.some(({ state }) => displayStyleForHostState(state).tone === 'bad')
  return {
    tone: isBad ? 'bad' : 'warn',
    label: 'Not all well',
    text: `${all}: ${counts.join(', ')}`,
  }
}
