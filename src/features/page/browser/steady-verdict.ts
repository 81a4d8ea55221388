/** Sums up this host and all others in one verdict, for the headline and the tab. */

import { summarizeClusterHealth } from '../../../messages/status/cluster.ts'
import { type StatusSummary, summarizeStatus } from '../../../messages/status/summary.ts'
import type { ClusterHealthResponse } from '../../../wire/proto/starling.ts'

export interface Verdict extends Omit<StatusSummary, 'tone'> {
  readonly tone: StatusSummary['tone'] | 'unknown'
}

export const unknownVerdict = (text: string): Verdict => ({
  tone: 'unknown',
  label: 'Unknown',
  text,
})

const rankOf = ({ tone }: Verdict): number => ['good', 'unknown', 'warn', 'bad'].indexOf(tone)

export function judge(
  status: Parameters<typeof summarizeStatus>[0],
  health: ClusterHealthResponse | null,
): Verdict {
  const own = summarizeStatus(status)
  const all = health ? summarizeClusterHealth(health) : unknownVerdict('asking all hosts')
  return rankOf(all) > rankOf(own) ? { ...all, text: `${all.text}; ${own.text}` } : own
}

/** A host that returns makes the others compare records and test paths for a moment. */
const steadyMs = 2_000

/** Changes its tone once all verdicts of the last moments are better, or all are worse. */
export class SteadyVerdict {
  #recent: { readonly verdict: Verdict; readonly atMs: number }[] = []
  #shown = unknownVerdict('')

  next(verdict: Verdict, nowMs: number): Verdict {
    const start = this.#recent.findLastIndex(({ atMs }) => atMs <= nowMs - steadyMs)
    this.#recent = [...this.#recent.slice(Math.max(0, start)), { verdict, atMs: nowMs }]
    const side = (each: Verdict) => Math.sign(rankOf(each) - rankOf(this.#shown))
    const isSteady = this.#recent.every((each) => side(each.verdict) === side(verdict))
    if (isSteady || side(verdict) === 0 || this.#shown.tone === 'unknown') this.#shown = verdict
    return this.#shown
  }
}
