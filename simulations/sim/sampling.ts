/** Samples the state of a simulated cluster over time, for reports. */

import type { Millis } from '../../src/core/step/rng.ts'
import { checkRouteConvergence } from './checkers.ts'
import type { SimulatedHost } from './host.ts'
import type { GroupOfConnectedHosts, HostSnapshot } from './observed.ts'
import { type MessageAndWriteCounts, sum } from './phase.ts'

/** Statistics about the simulated cluster at one moment of virtual time. */
export interface ClusterSample {
  readonly atMs: Millis
  /** The number of running agents. */
  readonly runningAgents: number
  /** The size of the largest group of agents that have the same state digest. */
  readonly agentsWithSameDigest: number
  /** The number of agents whose kernel routes are correct. */
  readonly agentsWithCorrectRoutes: number
  /** The number of subnet claims that lose to a competing claim. */
  readonly conflicts: number
  /** The total number of messages sent since the simulation started. `bytes` is their total size. */
  readonly messages: number
  readonly bytes: number
}

/** A timestamped label for something that the scenario did, shown in charts. */
export interface TimelineMark {
  readonly atMs: Millis
  readonly label: string
}

export function takeClusterSample(
  running: readonly SimulatedHost[],
  groups: readonly GroupOfConnectedHosts[],
  counts: MessageAndWriteCounts,
): Omit<ClusterSample, 'atMs'> {
  const roots = new Map<string, number>()
  for (const { agent } of running) {
    const root = agent?.view().root ?? ''
    roots.set(root, (roots.get(root) ?? 0) + 1)
  }
  return {
    runningAgents: running.length,
    agentsWithSameDigest: Math.max(0, ...roots.values()),
    agentsWithCorrectRoutes: sum(
      groups,
      (group) => group.hosts.filter((host) => hasCorrectRoutes(group, host)).length,
    ),
    conflicts: sum(
      groups,
      ({ rankedClaims }) => rankedClaims.filter(({ standing }) => standing !== 'winner').length,
    ),
    messages: counts.gossipMessages + counts.syncMessages,
    bytes: counts.bytes,
  }
}

const hasCorrectRoutes = (group: GroupOfConnectedHosts, host: HostSnapshot): boolean =>
  checkRouteConvergence({ ...group, hosts: [host] }).length === 0
