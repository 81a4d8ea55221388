/** Changes the cluster key of simulated hosts, in stories and in storms. `SEEDS=200` plays more storms, from `SEED` on. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import {
  distributeClusterKey,
  rotateClusterKey,
  switchClusterKey,
} from '../../simulations/sim/keys.ts'
import { rolloutUnderFaultsScenario } from '../../simulations/sim/rollout.ts'
import {
  defaultScenarioPool,
  firstHostAsSeed,
  type Scenario,
} from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { type ClusterKeyChange, clusterKeyFromHex } from '../../src/wire/cluster-key.ts'
import { randomSeed as first } from '../seed.ts'
import { canReach, crashAndRestart, nodeAsSeenBy, problemCodesOf } from './stories.ts'

type Four = readonly [SimulatedHost, SimulatedHost, SimulatedHost, SimulatedHost]

const hourMs = 3_600_000

/** The first host is everybody's seed. */
function story(
  name: string,
  play: (cluster: SimulatedCluster, hosts: Four) => void,
  nodes = 4,
): void {
  const scenario: Scenario = {
    name,
    guarantee: '',
    nodesMin: nodes,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    // The proportions of the defaults, in which a tombstone lasts seven times as long as the wait for it.
    timing: { reclaimMs: hourMs / 60, tombstoneMs: (7 * hourMs) / 60 },
    run(cluster) {
      distributeClusterKey(cluster)
      cluster.start(cluster.hosts, 500)
      cluster.settle('start')
      cluster.monitor.runUnmeasured(10_000)
      play(cluster, [...cluster.hosts] as unknown as Four)
    },
  }
  const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
  test(name, () => assert.deepEqual(simulate({ scenario, nodes, seed: 1, faults }).violations, []))
}

const problemsOf = (host: SimulatedHost) => host.agent?.view().problems

const routesTo = (host: SimulatedHost, subnet: string | undefined): boolean =>
  host.kernel.routes.some(({ prefix }) => prefix.text === subnet)

function assertFinished(cluster: SimulatedCluster, { key }: ClusterKeyChange): void {
  cluster.monitor.runUnmeasured(5_000)
  cluster.settle('rotated')
  for (const host of cluster.running) {
    assert.deepEqual(host.agent?.view().keyIds, [clusterKeyFromHex(key).id], host.name)
    assert.deepEqual(problemCodesOf(host), [], host.name)
  }
}

story(
  'no packet is lost, and status names the hosts that have the old key',
  (cluster, [a, b, c, d]) => {
    cluster.onNote = ({ code }) => assert.ok(!/node-down|peer-disconnected|missed/.test(code), code)
    cluster.monitor.withTrafficChecks(() => {
      const change = rotateClusterKey(cluster, b)
      switchClusterKey(d, change)
      cluster.monitor.runUnmeasured(120_000)
      assert.deepEqual(problemsOf(b), [
        { code: 'key-rotating', nodes: [a.name, c.name], absent: [] },
      ])
      assert.deepEqual(problemsOf(a), [{ code: 'key-outdated', nodes: [b.name, d.name] }])
      for (const host of [c, a]) switchClusterKey(host, change)
      assertFinished(cluster, change)
      cluster.monitor.expectNoActivity('rotated')
    })
  },
)

story(
  'a locked-out host returns neither through an unswitched host nor under a new identity',
  (cluster, [a, b, c, d]) => {
    const subnet = cluster.subnetOf(d)
    cluster.markStolen(d)
    const change = rotateClusterKey(cluster, b, [d])
    cluster.world.runFor(50)
    assert.ok(!routesTo(b, subnet) && routesTo(a, subnet))
    cluster.monitor.runUnmeasured(60_000)
    assert.equal(nodeAsSeenBy(b, d), undefined)
    assert.ok(b.agent?.view().convergence.converged, 'differing records are expected')

    const disguised = cluster.restartUnderNewId(d)
    cluster.monitor.runUnmeasured(30_000)
    assert.equal(nodeAsSeenBy(c, disguised)?.connected, true)
    assert.equal(nodeAsSeenBy(b, disguised), undefined)
    assert.equal(
      b.agent?.transportView.admitsKey(
        disguised.config.self,
        clusterKeyFromHex(a.keyHistory?.key ?? '').id,
      ),
      false,
    )
    // This host has known the new identity, but the line's roster is older.
    switchClusterKey(c, change)
    cluster.world.runFor(50)
    assert.equal(nodeAsSeenBy(c, disguised), undefined)

    // This host drops it at its next start.
    crashAndRestart(cluster, a, () => switchClusterKey(a, change))
    assertFinished(cluster, change)
    cluster.monitor.runUnmeasured(120_000)
    for (const host of cluster.hosts) assert.equal(host.agent?.view().nodes.length, 3)
  },
)

story('a locked-out host cannot evict a host that is down', (cluster, [, b, c, d]) => {
  cluster.markStolen(d)
  rotateClusterKey(cluster, b, [d])
  cluster.crash(c)
  cluster.monitor.runUnmeasured(5_000)
  d.command({ type: 'evict', node: c.config.self })
  cluster.monitor.runUnmeasured(120_000)
  assert.equal(nodeAsSeenBy(d, c), undefined)
  assert.ok(routesTo(b, cluster.subnetOf(c)))
})

story(
  'a host returns with the old key after even its tombstone has expired',
  (cluster, [a, b, c, d]) => {
    cluster.powerOff(d)
    const change = rotateClusterKey(cluster, a)
    for (const host of [b, c]) switchClusterKey(host, change)
    cluster.monitor.runUnmeasured(hourMs / 6)
    for (const host of [a, b, c]) crashAndRestart(cluster, host)
    cluster.monitor.runUnmeasured(10_000)
    assert.equal(a.agent?.view().tombstones, 0)
    assert.deepEqual(problemsOf(a), [
      { code: 'key-rotating', nodes: [], absent: [{ id: d.config.self, name: d.name }] },
    ])
    cluster.powerOn(d)
    cluster.settle('back')
    assert.ok(canReach(cluster, d, b))
    switchClusterKey(d, change)
    assertFinished(cluster, change)
  },
)

for (const [when, awayMs] of [
  ['still has its subnet', 10_000],
  ['was evicted long ago', hourMs / 6],
] as const) {
  story(
    `one eviction ends the wait on all hosts for a host that ${when}`,
    (cluster, [a, b, c, d]) => {
      cluster.powerOff(d)
      const change = rotateClusterKey(cluster, a)
      for (const host of [b, c]) switchClusterKey(host, change)
      cluster.monitor.runUnmeasured(awayMs)
      cluster.command(b, { type: 'evict', node: d.name })
      cluster.monitor.runUnmeasured(90_000)
      assertFinished(cluster, change)
      cluster.powerOn(d)
      cluster.monitor.runUnmeasured(60_000)
      assert.equal(nodeAsSeenBy(a, d), undefined)
      switchClusterKey(d, change)
      cluster.monitor.runUnmeasured(20_000)
      assertFinished(cluster, change)
    },
  )
}

story(
  'a finished rotation stays finished, also for a host that has lost its state',
  (cluster, [a, b, c, d]) => {
    const change = rotateClusterKey(cluster, a)
    for (const host of [b, c, d]) switchClusterKey(host, change)
    assertFinished(cluster, change)
    cluster.leave(d)
    crashAndRestart(cluster, b)
    cluster.world.runFor(1)
    assert.equal(b.agent?.view().keyIds.length, 1)
    cluster.reinstall(c)
    cluster.monitor.runUnmeasured(60_000)
    assertFinished(cluster, change)
  },
)

story(
  "of two rotations at once the later wins everywhere, and keeps the other one's host out",
  (cluster, [a, b, c, d]) => {
    cluster.markStolen(d)
    const earlier = rotateClusterKey(cluster, a, [d])
    cluster.world.runFor(0.01)
    const later = rotateClusterKey(cluster, b)
    cluster.monitor.withTrafficChecks(() => {
      cluster.monitor.runUnmeasured(30_000)
      assert.deepEqual(problemCodesOf(a), ['key-outdated', 'key-rotating'])
      assert.deepEqual(problemCodesOf(b), ['key-rotating'])
      assert.equal(switchClusterKey(b, earlier), 'losing-rival')
      assert.equal(switchClusterKey(a, later), 'winning-rival')
      assert.equal(switchClusterKey(c, later), 'next')
      assert.equal(switchClusterKey(a, earlier), 'earlier')
      assert.equal(switchClusterKey(a, later), 'applied')
      cluster.monitor.runUnmeasured(30_000)
      assert.equal(nodeAsSeenBy(a, d), undefined)
      // The advice of the command that has replaced a lock-out.
      const last = rotateClusterKey(cluster, a)
      for (const host of [b, c]) assert.equal(switchClusterKey(host, last), 'next')
      assertFinished(cluster, last)
    })
  },
)

story('a host may skip the line of an unfinished rotation', (cluster, [a, b, c, d]) => {
  cluster.markStolen(d)
  switchClusterKey(b, rotateClusterKey(cluster, a, [d]))
  cluster.monitor.runUnmeasured(5_000)
  const change = rotateClusterKey(cluster, b)
  cluster.monitor.withTrafficChecks(() => {
    for (const host of [c, a]) assert.equal(switchClusterKey(host, change), 'next')
    assertFinished(cluster, change)
  })
})

story(
  'a cluster that is not fully meshed locks a host out, and loses no packet',
  (cluster, [a]) => {
    cluster.monitor.runUnmeasured(60_000)
    const stolen = cluster.host(17)
    cluster.markStolen(stolen)
    cluster.monitor.withTrafficChecks(() => {
      const change = rotateClusterKey(cluster, a, [stolen])
      for (const host of cluster.world.random.shuffled(cluster.hosts)) {
        switchClusterKey(host, change)
        cluster.world.runFor(1_000)
      }
      assertFinished(cluster, change)
    })
  },
  40,
)

for (let seed = first; seed < first + Number(process.env.SEEDS ?? 4); seed += 1) {
  // By default, this includes the storms 10 to 12, whose hosts are behind NAT.
  const drawn = 9 + seed
  test(`storm ${drawn}: ${rolloutUnderFaultsScenario(drawn).guarantee}`, () => {
    const nodes = [4, 5, 6, 8][drawn % 4] ?? 4
    const { violations, reproductionFlags } = simulate({
      scenario: rolloutUnderFaultsScenario(drawn),
      nodes,
      seed: drawn,
    })
    assert.deepEqual(violations, [], `npm run sim -- ${reproductionFlags}`)
  })
}
