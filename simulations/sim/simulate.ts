/** Runs one scenario. The run is fully determined by its random seed. */

import type { Millis } from '../../src/core/step/rng.ts'
import { SimulatedCluster } from './cluster.ts'
import { ScenarioAborted } from './invariant-monitor.ts'
import type { NetworkImpairments } from './network.ts'
import type { Violation } from './observed.ts'
import type { PhaseMeasurements } from './phase.ts'
import type { ClusterSample, TimelineMark } from './sampling.ts'
import type { Scenario } from './scenario.ts'
import { Trace } from './trace.ts'
import { SimulatedWorld } from './world.ts'

export interface SimulationOptions {
  readonly scenario: Scenario
  readonly nodes: number
  readonly seed: number
  /** Network latency, loss and duplication. Omitted values are chosen at random, based on `seed`. */
  readonly faults?: Partial<NetworkImpairments>
  /** Scales the scenario's length, if the scenario supports that. */
  readonly times?: number
  readonly onTrace?: (line: string) => void
  /** How often to sample the cluster's statistics, in virtual milliseconds. If undefined, no samples are taken. */
  readonly sampleIntervalMs?: Millis
}

export interface SimulationResult {
  readonly scenario: string
  readonly nodes: number
  readonly seed: number
  readonly faults: NetworkImpairments
  readonly phases: readonly PhaseMeasurements[]
  readonly violations: readonly Violation[]
  /** Extra lines for the report, with measurements that the scenario took. */
  readonly remarks: readonly string[]
  readonly samples: readonly ClusterSample[]
  readonly marks: readonly TimelineMark[]
  readonly virtualMs: number
  readonly eventCount: number
  readonly traceLines: number
  readonly traceHash: string
  /** The `npm run sim` options that reproduce this run. */
  readonly reproductionFlags: string
}

export function simulate(options: SimulationOptions): SimulationResult {
  const { scenario, nodes, seed } = options
  const trace = new Trace(options.onTrace)
  const world = new SimulatedWorld(seed, trace)
  const faults = { ...randomNetworkFaults(world), ...options.faults }
  const cluster = new SimulatedCluster({
    world,
    nodes,
    faults,
    pool: scenario.pool(nodes),
    seeds: scenario.seeds(nodes),
    timing: scenario.timing ?? {},
    isSigned: scenario.requiresCertificates ?? false,
    ...(options.sampleIntervalMs === undefined
      ? {}
      : { sampleIntervalMs: options.sampleIntervalMs }),
  })
  const bugs = runScenario(scenario, cluster, options.times ?? 1)
  return {
    scenario: scenario.name,
    nodes,
    seed,
    faults,
    phases: cluster.monitor.phases,
    violations: [...cluster.violations, ...bugs],
    remarks: cluster.remarks,
    samples: cluster.samples,
    marks: cluster.timeline,
    virtualMs: world.now,
    eventCount: world.eventCount,
    traceLines: trace.lineCount,
    traceHash: trace.hash,
    reproductionFlags: formatReproductionFlags(options),
  }
}

function formatReproductionFlags({
  scenario,
  nodes,
  seed,
  times,
  faults,
}: SimulationOptions): string {
  return [
    scenario.selectionFlags ?? `--scenario ${scenario.name}`,
    ` --nodes ${nodes} --seed ${seed}`,
    times === undefined || times === 1 ? '' : ` --times ${times}`,
    faults?.lossRate === undefined ? '' : ` --loss ${faults.lossRate}`,
    faults?.latencyMs === undefined ? '' : ` --latency ${faults.latencyMs.join('-')}`,
  ].join('')
}

/**
 * Runs the scenario. An agent must never throw, so an exception is returned as a violation, to be reported with the
 * seed.
 */
function runScenario(scenario: Scenario, cluster: SimulatedCluster, times: number): Violation[] {
  try {
    scenario.run(cluster, times)
    return []
  } catch (thrown) {
    // The violations were already recorded.
    if (thrown instanceof ScenarioAborted) return []
    const message = thrown instanceof Error ? (thrown.stack ?? thrown.message) : String(thrown)
    return [{ checker: 'total', host: 'all', message }]
  }
}

/** Draws random network conditions, ranging from a fast LAN to a poor link. */
function randomNetworkFaults({ random }: SimulatedWorld): NetworkImpairments {
  const minLatencyMs = random.between(0.05, 5)
  return {
    latencyMs: [minLatencyMs, minLatencyMs * random.between(1.5, 10)],
    lossRate: random.chance(0.5) ? random.between(0, 0.1) : 0,
    duplicateRate: random.chance(0.5) ? random.between(0, 0.05) : 0,
  }
}
