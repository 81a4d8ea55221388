/** Formats the results of a simulation for a terminal. */

import type { Millis } from '../../src/core/step/rng.ts'
import type { PhaseMeasurements } from './phase.ts'
import type { SimulationResult } from './simulate.ts'

export function formatReport(outcome: SimulationResult): string {
  return [
    ...formatHeading(outcome),
    ...outcome.phases.flatMap(formatPhase),
    ...outcome.remarks,
    ...formatVerdict(outcome),
  ].join('\n')
}

export function formatHeading({ scenario, nodes, seed, faults }: SimulationResult): string[] {
  const [least, greatest] = faults.latencyMs
  return [
    `${scenario}, ${nodes} nodes, seed ${seed}`,
    `network: latency ${least.toFixed(2)} to ${greatest.toFixed(2)} ms, ${formatPercent(faults.lossRate)} lost, ${formatPercent(faults.duplicateRate)} twice`,
    '',
  ]
}

export function formatPhase(phase: PhaseMeasurements): string[] {
  const { counts } = phase
  const perNode = (count: number) => (count / Math.max(1, phase.runningAgents)).toFixed(1)
  return [
    `${phase.name}: settled after ${formatDuration(phase.settledMs)} (${phase.runningAgents} agents)`,
    `  first claim ${formatDuration(phase.firstClaimMs)}, all confirmed ${formatDuration(phase.allConfirmedMs)}, all kernels complete ${formatDuration(phase.kernelsCompleteMs)}`,
    `  kernel writes ${counts.kernelWrites}; per node ${perNode(counts.gossipMessages)} gossip and ${perNode(counts.syncMessages)} sync messages, ${perNode(counts.bytes / 1024)} KiB, ${perNode(counts.probes)} anti-entropy exchanges`,
  ]
}

function formatVerdict(outcome: SimulationResult): string[] {
  const { violations, seed } = outcome
  const trace = [
    '',
    `${formatDuration(outcome.virtualMs)} of virtual time, ${outcome.eventCount} happenings, ${outcome.traceLines} trace lines`,
    `trace ${outcome.traceHash}`,
  ]
  if (violations.length === 0) return [...trace, 'every checker is content']
  return [
    ...trace,
    `VIOLATED, seed ${seed}: ${[...new Set(violations.map(({ checker }) => checker))].join(', ')}`,
    ...violations
      .slice(0, 20)
      .map(({ checker, host, message }) => `  ${checker}: ${host}: ${message}`),
    ...(violations.length > 20 ? [`  and ${violations.length - 20} more`] : []),
    `again: npm run sim -- ${outcome.reproductionFlags}`,
  ]
}

const formatDuration = (ms: Millis | undefined): string =>
  ms === undefined ? '-' : ms < 1_000 ? `${ms.toFixed(0)} ms` : `${(ms / 1_000).toFixed(2)} s`

const formatPercent = (rate: number): string => `${(rate * 100).toFixed(1)} %`
