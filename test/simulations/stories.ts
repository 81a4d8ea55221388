/** Defines tests that run a scenario on a simulated cluster with encryption. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { prefixOf } from '../../simulations/literal.ts'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { defaultScenarioPool, firstHostAsSeed } from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { placeHostsBehindOneRouter, spreadHostsOverNatSites } from '../../simulations/sim/sites.ts'
import { canExchangePackets } from '../../simulations/sim/traffic.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'

interface Layout {
  readonly nodes: number
  /**
   * The number of hosts without NAT. The remaining hosts are spread over three LANs behind NAT. If `open` is omitted,
   * all hosts are behind one router.
   */
  readonly open?: number
}

export function testWithEncryptedCluster(
  name: string,
  { nodes, open }: Layout,
  play: (swarm: SimulatedCluster) => void,
): void {
  const whole = (swarm: SimulatedCluster) => {
    if (open === undefined) placeHostsBehindOneRouter(swarm)
    else spreadHostsOverNatSites(swarm, open)
    swarm.start(swarm.hosts, 500)
    swarm.settle('start')
    swarm.referee.rest(30_000)
    play(swarm)
  }
  const scenario = {
    name,
    promise: '',
    nodesMin: nodes,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: whole,
    timing: { reclaimMs: 60_000 },
  }
  const faults = { latencyMs: [5, 30], lossRate: 0, duplicateRate: 0 } as const
  test(name, () => assert.deepEqual(simulate({ scenario, nodes, seed: 1, faults }).violations, []))
}

export const nodeAsSeenBy = (viewer: SimulatedHost, { config }: SimulatedHost) =>
  viewer.agent?.view().nodes.find(({ record }) => record.origin === config.self)

export const problemCodesOf = (host: SimulatedHost) =>
  host.agent?.view().problems.map(({ code }) => code)

export function canReach(swarm: SimulatedCluster, a: SimulatedHost, b: SimulatedHost): boolean {
  const socketOf = (host: SimulatedHost) => ({
    kernel: host.kernel,
    wireguard: host.wireguard,
    address: gatewayOf(prefixOf(swarm.subnetOf(host) ?? '')),
  })
  return canExchangePackets(socketOf(a), socketOf(b))
}

export function crashAndRestart(
  swarm: SimulatedCluster,
  host: SimulatedHost,
  change = (): void => undefined,
): void {
  swarm.crash(host)
  change()
  swarm.start([host], 0)
}
