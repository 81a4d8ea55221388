/** Tests that a locked-out host is gone from the kernel when the command returns, although updates of rules are paced. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { parsePrefixOrThrow } from '../../../simulations/parse-or-throw.ts'
import { SimulatedCluster } from '../../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../../simulations/sim/host.ts'
import { distributeClusterKey, rotateClusterKey } from '../../../simulations/sim/keys.ts'
import { leaseRequest } from '../../../simulations/sim/lease-requests.ts'
import { uplinkAddressesOf } from '../../../simulations/sim/make-host.ts'
import { defaultScenarioPool } from '../../../simulations/sim/scenario.ts'
import { placeHostsBehindOneRouter } from '../../../simulations/sim/sites.ts'
import { SimulatedWorld } from '../../../simulations/sim/world.ts'
import type { AgentCommand } from '../../../src/core/vocabulary/event.ts'
import { randomSeed as firstSeed } from '../../seed.ts'
import { factoriesOfFeaturesUnderTest, serviceBackendFixture } from './state-machines.ts'

interface Layout {
  readonly name: string
  /** The tables that only this layout has. */
  readonly tables: readonly string[]
  arrange(cluster: SimulatedCluster): void
}

const layouts: readonly Layout[] = [
  {
    name: 'through the tunnel',
    tables: ['guard'],
    arrange(cluster) {
      for (const lan of [1, 2]) cluster.place(cluster.host(lan), uplinkAddressesOf(lan, lan))
    },
  },
  { name: 'with encryption', tables: ['killSwitch'], arrange: placeHostsBehindOneRouter },
]

const startContainer = (job: string): AgentCommand => ({
  type: 'allocate',
  request: { ...leaseRequest(job), ...serviceBackendFixture(job) },
})

/** Each makes other hosts update some tables, whose next update then has to wait. */
const recentChanges: Readonly<Record<string, AgentCommand>> = {
  'announced a prefix': { type: 'announce', prefix: parsePrefixOrThrow('10.99.0.0/24') },
  'added a service': startContainer('blog'),
}

function startCluster({ arrange }: Layout, seed: number): SimulatedCluster {
  const cluster = new SimulatedCluster({
    world: new SimulatedWorld(seed),
    nodes: 3,
    pool: defaultScenarioPool(),
    seeds: [0],
    timing: {},
    isSigned: false,
    faults: { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 },
    stateMachines: factoriesOfFeaturesUnderTest,
  })
  distributeClusterKey(cluster)
  arrange(cluster)
  cluster.start(cluster.hosts, 500)
  cluster.settle('start')
  for (const host of cluster.hosts) cluster.command(host, startContainer('shop'))
  cluster.world.runFor(5_000)
  return cluster
}

/** Returns the names of the host's tables, and `routes`, that contain one of the strings. */
function placesWith({ kernel }: SimulatedHost, traces: readonly string[]): string[] {
  return Object.entries({ ...kernel.firewall, routes: kernel.routes })
    .filter(([, state]) => traces.some((trace) => inspect(state, { depth: null }).includes(trace)))
    .map(([name]) => name)
    .sort()
}

function assertLockedOut(layout: Layout, recentChange: AgentCommand, seed: number): void {
  const cluster = startCluster(layout, seed)
  const host = cluster.host(0)
  const stolen = cluster.host(2)
  const runUntil = (isDone: () => boolean): void => {
    cluster.world.runUntil(isDone, { withinMs: 500, everyMs: 0.1 })
    assert.ok(isDone(), `seed ${seed}`)
  }
  const leases = stolen.agent?.view().ipam.leases() ?? []
  const traces = [cluster.subnetOf(stolen) ?? '', ...leases.map(({ address }) => address.text)]
  const everywhere = [...layout.tables, 'masquerade', 'opening', 'policy', 'routes', 'services']
  assert.deepEqual(placesWith(host, traces), everywhere)

  const { firewall } = host.kernel
  stolen.command(recentChange)
  runUntil(() => host.kernel.firewall !== firewall)
  cluster.markStolen(stolen)
  rotateClusterKey(cluster, host, [stolen])
  runUntil(() => host.replyToLastCommand?.ok === true)
  assert.deepEqual(placesWith(host, traces), [], `seed ${seed}`)
}

for (const layout of layouts) {
  for (const [change, command] of Object.entries(recentChanges)) {
    test(`${layout.name}, no rule is left of a host that has just ${change}`, () => {
      // With some seeds, a slow disk or kernel delays the answer for longer than pacing delays the rules.
      for (let seed = firstSeed; seed < firstSeed + 5; seed += 1)
        assertLockedOut(layout, command, seed)
    })
  }
}
