/** Renders simulation results as an HTML page: one run over time, or several runs by cluster size. */

import { type Axis, type Chart, chartSvg, counterToRates, type Point } from '../report/chart.ts'
import { renderDetails, renderPage, renderViolations } from '../report/page.ts'
import type { PhaseMeasurements } from './phase.ts'
import { formatHeading, formatPhase } from './report.ts'
import type { ClusterSample } from './sampling.ts'
import type { SimulationResult } from './simulate.ts'

export function renderReportPage(outcomes: readonly SimulationResult[]): string {
  const [first] = outcomes
  const title = first ? `${first.scenario}, seed ${first.seed}` : 'nothing was played'
  if (outcomes.length === 1 && first) return renderPage(title, renderRunSection(first, 'open'))
  return renderPage(title, [
    `<p>clusters of ${outcomes.map(({ nodes }) => nodes).join(', ')} nodes</p>`,
    ...chartsByClusterSize(outcomes).map(chartSvg),
    ...outcomes.flatMap((outcome) => renderRunSection(outcome, '')),
  ])
}

function renderRunSection(outcome: SimulationResult, openAttribute: 'open' | ''): string[] {
  const { nodes, violations, phases, remarks } = outcome
  return [
    `<h2>${nodes} nodes</h2>`,
    renderViolations(violations, ({ checker, host, message }) => [
      `${checker}: ${host}: ${message}`,
    ]),
    ...chartsOverTime(outcome).map(chartSvg),
    renderDetails(
      'phases',
      [...formatHeading(outcome), ...phases.flatMap(formatPhase), ...remarks],
      openAttribute,
    ),
  ]
}

function chartsOverTime(outcome: SimulationResult): Chart[] {
  const marks = outcome.marks.map(({ atMs, label }) => ({ at: atMs / 1_000, what: label }))
  // End the chart shortly after the scenario's last action, because nothing happens later.
  const to = Math.min(outcome.virtualMs / 1_000, 1.15 * Math.max(5, ...marks.map(({ at }) => at)))
  const x = { label: 'virtual time, s', to }
  const samples = outcome.samples.filter(({ atMs }) => atMs / 1_000 <= to)
  const curve = (of: (sample: ClusterSample) => number): Point[] =>
    samples.map((sample) => [sample.atMs / 1_000, of(sample)])
  const perNode = (points: readonly Point[]): Point[] =>
    points.map(([at, count], index) => [
      at,
      samples[index]?.runningAgents ? count / samples[index].runningAgents : 0,
    ])
  const shares = {
    'nodes with the digest that most have, %': perNode(
      curve(({ agentsWithSameDigest }) => 100 * agentsWithSameDigest),
    ),
    'kernels that are as they should be, %': perNode(
      curve(({ agentsWithCorrectRoutes }) => 100 * agentsWithCorrectRoutes),
    ),
  }
  const messages = perNode(counterToRates(curve((sample) => sample.messages)))
  const kibibytes = perNode(counterToRates(curve(({ bytes }) => bytes / 1_024)))
  const conflicts = curve((sample) => sample.conflicts)
  return [
    { title: 'agreed, and kernels complete', lines: shares, x, y: { to: 100 }, marks },
    { title: 'messages', lines: { 'per node and second': messages }, x },
    { title: 'bytes', lines: { 'KiB per node and second': kibibytes }, x },
    { title: 'conflicts', lines: { 'claims that yield to others': conflicts }, x },
  ]
}

/**
 * Charts how convergence time and work grow with the cluster size. Uses only the first measured phase of each
 * simulation run.
 */
function chartsByClusterSize(outcomes: readonly SimulationResult[]): Chart[] {
  const sizes = outcomes.map(({ nodes }) => nodes)
  const x: Axis = { label: 'nodes', from: Math.min(...sizes), to: Math.max(...sizes), scale: 'log' }
  const curve = (of: (phase: PhaseMeasurements) => number): Point[] =>
    outcomes.flatMap(({ nodes, phases: [phase] }) => (phase ? [[nodes, of(phase)] as const] : []))
  const perNode = (of: (counts: PhaseMeasurements['counts']) => number): Point[] =>
    curve(({ counts, runningAgents }) => of(counts) / Math.max(1, runningAgents))
  const seconds = curve(({ settledMs }) => settledMs / 1_000)
  const messages = perNode((counts) => counts.gossipMessages + counts.syncMessages)
  const kibibytes = perNode(({ bytes }) => bytes / 1_024)
  return [
    { title: 'time to settle, first phase', lines: { seconds }, x },
    { title: 'messages, first phase', lines: { 'per node': messages }, x },
    { title: 'bytes, first phase', lines: { 'KiB per node': kibibytes }, x },
  ]
}
