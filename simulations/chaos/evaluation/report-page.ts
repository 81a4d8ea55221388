/** Renders a chaos run as an HTML report. */

import type { Millis } from '../../../src/core/step/rng.ts'
import {
  type Chart,
  chartSvg,
  counterToRates,
  escapeHtml,
  maxY,
  type Point,
  renderLegend,
} from '../../report/chart.ts'
import { renderPage, renderTable, renderViolations } from '../../report/page.ts'
import { median, percentile } from '../../statistics.ts'
import { faultCatalogue, faultDefinitionOf } from '../plan/catalogue.ts'
import { type ChaosSchedule, formatFault } from '../plan/schedule.ts'
import type { InjectedFault, TimeSpan } from './allowed-losses.ts'
import { type ChaosResult, injectedFaultsOf, recoveryDeadlineMsOf } from './evaluate.ts'
import type { ChaosLogLine } from './log-line.ts'
import type { ChaosViolation } from './violation.ts'

type LossLine = Extract<ChaosLogLine, { type: 'lost' }>
type Sample = Extract<ChaosLogLine, { type: 'sample' }>

const evidenceWindowMs = 5_000
const eventsMax = 30
/** The fault categories. A category's index selects its colour. */
const faultCategories = [...new Set(Object.values(faultCatalogue).map(({ category }) => category))]

/** Renders the report. Throws if the log has no schedule. */
export function renderChaosReport(
  lines: readonly ChaosLogLine[],
  verdict: ChaosResult,
  replayArguments: string,
): string {
  const run = lines.find((line) => line.type === 'run')
  if (run?.type !== 'run') throw new Error('this is no run of chaos: it has no schedule')
  const { schedule } = run
  const injectedFaults = injectedFaultsOf(lines, schedule)
  const time = timeSpanOf(lines)
  const title = `chaos: ${schedule.scenario}, ${schedule.hosts} hosts, seed ${schedule.seed}`
  return renderPage(title, [
    renderSummary(verdict, schedule, replayArguments, time),
    renderViolations(verdict.violations, (each) => describeViolation(each, lines, time)),
    `<h2>What was done</h2><p>${renderLegend(faultCategories)}</p>`,
    ...buildCharts(lines, schedule, injectedFaults, time).map(chartSvg),
    '<h2>Lost echoes</h2>',
    renderLossMatrix(lines, schedule),
    '<h2>Until all was right</h2>',
    renderRecoveryTimes(verdict, schedule),
    '<h2>Never told</h2>',
    `<p>Events that no agent told in this run: ${verdict.unseenLogCodes.join(', ') || 'none'}.</p>`,
  ])
}

/** Returns the period that the log covers. */
function timeSpanOf(lines: readonly ChaosLogLine[]): TimeSpan {
  let fromMs = Number.POSITIVE_INFINITY
  let toMs = 0
  for (const line of lines) {
    if (!('atMs' in line)) continue
    fromMs = Math.min(fromMs, line.atMs)
    toMs = Math.max(toMs, line.atMs)
  }
  return { fromMs, toMs }
}

function renderSummary(
  verdict: ChaosResult,
  schedule: ChaosSchedule,
  replayArguments: string,
  time: TimeSpan,
): string {
  const { echoes, skipped } = verdict
  const excused = [...echoes.excused.values()].reduce((sum, count) => sum + count, 0)
  const share = (count: number) => (echoes.sent === 0 ? 0 : (100 * count) / echoes.sent).toFixed(1)
  const faults = schedule.rounds.flatMap((round) => round.faults).length
  return `<dl><dt>played</dt><dd>${schedule.rounds.length} rounds with ${faults} faults, ${[...skipped.values()].reduce((sum, count) => sum + count, 0)} of them skipped, in ${Math.round((time.toMs - time.fromMs) / 1_000)} s</dd>
<dt>echoes</dt><dd>${echoes.sent} sent, ${echoes.good} answered, ${excused} (${share(excused)} %) lost with an excuse, ${echoes.unexcused} without; what was played allows ${share(echoes.excusableMax)} %</dd>
<dt>by TCP</dt><dd>${verdict.tcpMessagesEchoed} numbers went and came back</dd>
<dt>again</dt><dd><code>npm run chaos -- ${escapeHtml(replayArguments)}</code></dd></dl>`
}

function buildCharts(
  lines: readonly ChaosLogLine[],
  { hosts }: ChaosSchedule,
  injectedFaults: readonly InjectedFault[],
  time: TimeSpan,
): Chart[] {
  const seconds = (ms: Millis) => (ms - time.fromMs) / 1_000
  const x = { label: 's', to: seconds(time.toMs) }
  const bands = injectedFaults.map(({ fault, startedAtMs, repairedAtMs = time.toMs }) => ({
    from: seconds(startedAtMs),
    to: seconds(repairedAtMs),
    colour: faultCategories.indexOf(faultDefinitionOf(fault.name).category),
    what: formatFault(fault),
    hosts: fault.hosts,
  }))
  const samples = lines.filter((line) => line.type === 'sample')
  const curve = (of: (sample: Sample, before?: Sample) => number): Point[] =>
    samples.map((sample, at) => [seconds(sample.atMs), of(sample, samples[at - 1])])
  const cpu = (whose: 'agentsCpuMs' | 'runnerCpuMs'): Point[] =>
    curve((sample, before) => (before ? (100 * sample[whose]) / (sample.atMs - before.atMs) : 0))
  const digests = curve((sample) => sample.digests)
  const all: Omit<Chart, 'x'>[] = [
    {
      title: 'faults of each host',
      lanes: Array.from({ length: hosts }, (_, host) => `host${host}`),
      bands: bands.flatMap((band) => band.hosts.map((lane) => ({ ...band, lane }))),
    },
    {
      title: 'reached, and kernels complete, %',
      lines: {
        'pairs that reach each other': reachabilityOverTime(lines, hosts, time),
        'kernels with a route to each host': curve(({ complete }) => (100 * complete) / hosts),
      },
      y: { to: 100 },
    },
    {
      title: 'different digests',
      lines: { 'agents that answer': digests },
      // Round up to a multiple of five, so that the ticks are whole numbers.
      y: { to: 5 * Math.ceil(maxY(digests) / 5) },
    },
    {
      title: 'packets between agents, each second',
      lines: {
        'TCP port 7871, acknowledgements too': counterToRates(curve(({ reported }) => reported)),
      },
    },
    {
      title: 'CPU, % of one core',
      lines: { 'all agents': cpu('agentsCpuMs'), 'this run itself': cpu('runnerCpuMs') },
    },
  ]
  return all.map((chart) => ({ x, bands, ...chart }))
}

/** Returns, for each half second, the share of host pairs that lost no packets. */
function reachabilityOverTime(
  lines: readonly ChaosLogLine[],
  hosts: number,
  time: TimeSpan,
): Point[] {
  const stepMs = 500
  const count = Math.ceil((time.toMs - time.fromMs) / stepMs)
  const failing = Array.from({ length: count }, () => new Set<string>())
  for (const line of lines) {
    if (line.type !== 'lost' || line.kind === 'late' || line.isFull || line.isProbe) continue
    const first = Math.max(0, Math.floor((line.firstMs - time.fromMs) / stepMs))
    const last = Math.min(count - 1, Math.floor((line.lastMs - time.fromMs) / stepMs))
    for (let step = first; step <= last; step += 1) failing[step]?.add(`${line.from} ${line.to}`)
  }
  const pairs = hosts * (hosts - 1)
  return failing.map(({ size }, step) => [
    (step * stepMs) / 1_000,
    (100 * (pairs - size)) / Math.max(1, pairs),
  ])
}

function renderLossMatrix(lines: readonly ChaosLogLine[], { hosts }: ChaosSchedule): string {
  const numbers = Array.from({ length: hosts }, (_, host) => host)
  const lost = lines.filter(
    (line): line is LossLine => line.type === 'lost' && !line.isProbe && line.kind !== 'late',
  )
  const cell = (from: number, to: number) => {
    if (from === to) return '–'
    const count = lost
      .filter((line) => line.from === from && line.to === to)
      .reduce((sum, line) => sum + line.count, 0)
    return count === 0 ? '' : count
  }
  return renderTable('from the host of the row to that of the column, excused or not', [
    ['', ...numbers],
    ...numbers.map((from) => [from, ...numbers.map((to) => cell(from, to))]),
  ])
}

function renderRecoveryTimes(
  { recoveryTimesMs: all }: ChaosResult,
  schedule: ChaosSchedule,
): string {
  const rows = [...all].map(([name, times]) => {
    const boundMs = Math.max(
      ...schedule.rounds
        .filter(({ faults }) => faults.some((fault) => fault.name === name))
        .map(({ number }) => recoveryDeadlineMsOf(schedule, number)),
    )
    const cells = [median(times), percentile(times, 99), Math.max(...times), boundMs]
    return [name, times.length, ...cells.map((ms) => `${(ms / 1_000).toFixed(1)} s`)]
  })
  const headings = ['rounds that had', 'n', 'median', 'p99', 'most', 'bound']
  return renderTable('after the last fault of a round was mended', [headings, ...rows])
}

/** Describes a violation, followed by the events on the affected hosts around that time. */
function describeViolation(
  { checker, what, atMs, hosts }: ChaosViolation,
  lines: readonly ChaosLogLine[],
  time: TimeSpan,
) {
  const when = atMs === undefined ? '' : ` at ${((atMs - time.fromMs) / 1_000).toFixed(1)} s`
  const events =
    atMs === undefined
      ? []
      : lines
          .flatMap((line) => (line.type === 'event' || line.type === 'route' ? [line] : []))
          .filter(
            (line) => hosts.includes(line.host) && Math.abs(line.atMs - atMs) <= evidenceWindowMs,
          )
          .slice(0, eventsMax)
  const reported = events.map((line) => {
    const what =
      line.type === 'event'
        ? `${line.code}: ${line.text}`
        : `its kernel: route to ${line.destination} ${line.change}`
    const at = ((line.atMs - time.fromMs) / 1_000).toFixed(2).padStart(8)
    return `${at} host${line.host} ${what}`
  })
  return [`${checker}${when}: ${what}`, ...reported]
}
