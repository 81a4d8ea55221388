/** Defines tests that run a scenario on a simulated cluster with encryption. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { defaultScenarioPool, firstHostAsSeed } from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { placeHostsBehindOneRouter, spreadHostsOverNatSites } from '../../simulations/sim/sites.ts'
import { canExchangePackets } from '../../simulations/sim/traffic.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'

interface ClusterLayout {
  readonly nodes: number
  /**
   * The number of hosts without NAT. The remaining hosts are spread over three LANs behind NAT. If `publicHostCount`
   * is omitted, all hosts are behind one router.
   */
  readonly publicHostCount?: number
}

export function testWithEncryptedCluster(
  name: string,
  { nodes, publicHostCount }: ClusterLayout,
  run: (cluster: SimulatedCluster) => void,
): void {
  const setUpAndRun = (cluster: SimulatedCluster) => {
    if (publicHostCount === undefined) placeHostsBehindOneRouter(cluster)
    else spreadHostsOverNatSites(cluster, publicHostCount)
    cluster.start(cluster.hosts, 500)
    cluster.settle('start')
    cluster.monitor.runUnmeasured(30_000)
    run(cluster)
  }
  const scenario = {
    name,
    guarantee: '',
    nodesMin: nodes,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: setUpAndRun,
    timing: { reclaimMs: 60_000 },
  }
  const faults = { latencyMs: [5, 30], lossRate: 0, duplicateRate: 0 } as const
  test(name, () => assert.deepEqual(simulate({ scenario, nodes, seed: 1, faults }).violations, []))
}

export const nodeAsSeenBy = (viewer: SimulatedHost, { config }: SimulatedHost) =>
  viewer.agent?.view().nodes.find(({ record }) => record.origin === config.self)

export const problemCodesOf = (host: SimulatedHost) =>
  host.agent?.view().problems.map(({ code }) => code)

export function canReach(cluster: SimulatedCluster, a: SimulatedHost, b: SimulatedHost): boolean {
  const socketOf = (host: SimulatedHost) => ({
    kernel: host.kernel,
    wireguard: host.wireguard,
    address: gatewayOf(parsePrefixOrThrow(cluster.subnetOf(host) ?? '')),
  })
  return canExchangePackets(socketOf(a), socketOf(b))
}

export function crashAndRestart(
  cluster: SimulatedCluster,
  host: SimulatedHost,
  whileStopped = (): void => undefined,
): void {
  cluster.crash(host)
  whileStopped()
  cluster.start([host], 0)
}
