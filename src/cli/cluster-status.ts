/** Implements `starling status --cluster`: one line for each host, worst first, and then what to do. */

import { printable } from '../core/text/printable.ts'
import { clusterVerdictOf, hostStateOf } from '../messages/status/cluster.ts'
import type { ClusterHealthResponse, HostHealthMessage } from '../wire/proto/starling.ts'
import { type Column, table, toneColours, verdictLines, wrap } from './layout.ts'
import { actionMs, exitCode, print, type Shared, withAgent } from './session.ts'

export const clusterStatus = (options: Shared): Promise<number> =>
  withAgent(options, async (agent) => {
    const health = await agent.call('ClusterHealth', {}, actionMs)
    print(options, health, () => clusterText(health).join('\n'))
    return health.well ? exitCode.fine : exitCode.failed
  })

function clusterText(health: ClusterHealthResponse): string[] {
  const [titles = '', ...rows] = table(health.hosts, columns)
  return [...verdictLines(clusterVerdictOf(health)), '', titles, ...rows, ...adviceLines(health)]
}

const columns: readonly Column<HostHealthMessage>[] = [
  { title: 'HOST', text: ({ name }) => name, shorten: { to: 24, keep: 'start' } },
  {
    title: 'STATE',
    text: ({ state }) => hostStateOf(state).word,
    format: ({ state }) => toneColours[hostStateOf(state).tone],
  },
  { title: 'VERSION', text: ({ software }) => software, shorten: { to: 12, keep: 'start' } },
  { title: 'PROBLEMS', text: problemsText, shorten: { to: 30, keep: 'start' } },
]

function problemsText({ problems, problemCount, reason }: HostHealthMessage): string {
  if (problems.length === 0) return reason
  const codes = [...new Set(problems.map(({ code }) => code))].join(', ')
  const more = problemCount - problems.length
  return more > 0 ? `${codes} and ${more} more` : codes
}

/** How many problem codes are explained. The advice must fit on one screen, even with a thousand hosts. */
const explainedMax = 8

/** Explains each problem code once, using the message of the first host that reports it. */
function adviceLines({ hosts }: ClusterHealthResponse): string[] {
  const all = hosts.flatMap(({ name, problems }) => problems.map((each) => ({ name, ...each })))
  const lines = [...Map.groupBy(all, ({ code }) => code).values()]
    .flatMap((alike) => alike.slice(0, 1))
    .slice(0, explainedMax)
    .flatMap(({ name, code, message, mend: fix }) => {
      const start = `  on ${printable(name)}: `
      const advice = fix === '' ? [] : wrap(`${' '.repeat(start.length)}-> `, fix)
      return [...wrap(start, `${message} [${code}]`), ...advice]
    })
  return lines.length > 0 ? ['', ...lines] : []
}
