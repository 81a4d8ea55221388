/** Implements `starling status --cluster`: one line for each host, worst first, and then what to do. */

import { toPrintable } from '../core/text/printable.ts'
import { displayStyleForHostState, summarizeClusterHealth } from '../messages/status/cluster.ts'
import type { ClusterHealthResponse, HostHealthInfo } from '../wire/proto/starling.ts'
import {
  formatStatusSummary,
  formatTable,
  severityColours,
  type TableColumn,
  wrapText,
} from './layout.ts'
import {
  type CommonOptions,
  exitCode,
  mutatingCallTimeoutMs,
  printResult,
  withAgentClient,
} from './session.ts'

export const clusterStatusCommand = (options: CommonOptions): Promise<number> =>
  withAgentClient(options, async (agent) => {
    const health = await agent.call('ClusterHealth', {}, mutatingCallTimeoutMs)
    printResult(options, health, () => formatClusterHealth(health).join('\n'))
    return health.well ? exitCode.success : exitCode.failed
  })

function formatClusterHealth(health: ClusterHealthResponse): string[] {
  const [titles = '', ...rows] = formatTable(health.hosts, columns)
  return [
    ...formatStatusSummary(summarizeClusterHealth(health)),
    '',
    titles,
    ...rows,
    ...adviceLines(health),
    ...ageLines(health),
  ]
}

function ageLines({ ageMs }: ClusterHealthResponse): string[] {
  if (ageMs === 0) return []
  const text = `These answers are ${Math.ceil(ageMs / 1_000)} s old, because so many hosts ask that the cluster's limit on surveys is reached.`
  return ['', ...wrapText('', text)]
}

const columns: readonly TableColumn<HostHealthInfo>[] = [
  { title: 'HOST', text: ({ name }) => name, shorten: { to: 24, keep: 'start' } },
  {
    title: 'STATE',
    text: ({ state }) => displayStyleForHostState(state).label,
    format: ({ state }) => severityColours[displayStyleForHostState(state).tone],
  },
  { title: 'VERSION', text: ({ software }) => software, shorten: { to: 12, keep: 'start' } },
  { title: 'PROBLEMS', text: problemsText, shorten: { to: 30, keep: 'start' } },
]

function problemsText({ problems, problemCount, reason }: HostHealthInfo): string {
  if (problems.length === 0) return reason
  const codes = [...new Set(problems.map(({ code }) => code))].join(', ')
  const more = problemCount - problems.length
  return more > 0 ? `${codes} and ${more} more` : codes
}

/** How many problem codes are explained. The advice must fit on one screen, even with a thousand hosts. */
const maxExplainedProblemCodes = 8

/** Explains each problem code once, using the message of the first host that reports it. */
function adviceLines({ hosts }: ClusterHealthResponse): string[] {
  const all = hosts.flatMap(({ name, problems }) => problems.map((each) => ({ name, ...each })))
  const lines = [...Map.groupBy(all, ({ code }) => code).values()]
    .flatMap((alike) => alike.slice(0, 1))
    .slice(0, maxExplainedProblemCodes)
    .flatMap(({ name, code, message, mend: fix }) => {
      const start = `  on ${toPrintable(name)}: `
      const advice = fix === '' ? [] : wrapText(`${' '.repeat(start.length)}-> `, fix)
      return [...wrapText(start, `${message} [${code}]`), ...advice]
    })
  return lines.length > 0 ? ['', ...lines] : []
}
