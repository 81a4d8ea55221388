/** Sums up the health of all hosts. */

import { formatCountedNoun } from '../../core/text/listed.ts'
import type { ClusterHealthResponse } from '../../wire/proto/starling.ts'
import type { StatusSummary } from './verdict.ts'

type State = Omit<StatusSummary, 'text'>

const states: ReadonlyMap<string, State> = new Map([
  ['ok', { tone: 'good', word: 'OK' }],
  ['problems', { tone: 'warn', word: 'problems' }],
  ['not-converged', { tone: 'bad', word: 'not converged' }],
])

export const displayStyleForHostState = (state: string): State =>
  states.get(state) ?? { tone: 'bad', word: 'unknown' }

export function summarizeClusterHealth({ well, hosts }: ClusterHealthResponse): StatusSummary {
  const all = formatCountedNoun(hosts.length, 'host')
  if (well) {
    const text = hosts.length === 1 ? 'the only host is well' : `all ${all} are well`
    return { tone: 'good', word: 'OK', text }
  }
  const counts = [...Map.groupBy(hosts, ({ state }) => state)].map(
    ([state, { length }]) =>
      `${length} ${state === 'problems' ? 'with problems' : displayStyleForHostState(state).word}`,
  )
  const isBad = hosts.some(({ state }) => displayStyleForHostState(state).tone === 'bad')
  return {
    tone: isBad ? 'bad' : 'warn',
    word: 'Not all well',
    text: `${all}: ${counts.join(', ')}`,
  }
}
