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
import { type ClusterKeyChange, createClusterKey } from '../../src/wire/cluster-key.ts'
import { randomSeed as first } from '../seed.ts'
import { canReach, crashAndRestart, nodeAsSeenBy, problemCodesOf } from './stories.ts'

type Four = readonly [SimulatedHost, SimulatedHost, SimulatedHost, SimulatedHost]

const hourMs = 3_600_000

/** The first host is everybody's seed. */
function story(
  name: string,
  play: (swarm: SimulatedCluster, hosts: Four) => void,
  nodes = 4,
): void {
  const scenario: Scenario = {
    name,
    promise: '',
    nodesMin: nodes,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    // The proportions of the defaults, in which a tombstone lasts seven times as long as the wait for it.
    timing: { reclaimMs: hourMs / 60, tombstoneMs: (7 * hourMs) / 60 },
    play(swarm) {
      distributeClusterKey(swarm)
      swarm.start(swarm.hosts, 500)
      swarm.settle('start')
      swarm.referee.rest(10_000)
      play(swarm, [...swarm.hosts] as unknown as Four)
    },
  }
  const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
  test(name, () => assert.deepEqual(simulate({ scenario, nodes, seed: 1, faults }).violations, []))
}

const problemsOf = (host: SimulatedHost) => host.agent?.view().problems

const routesTo = (host: SimulatedHost, subnet: string | undefined): boolean =>
  host.kernel.routes.some(({ prefix }) => prefix.text === subnet)

function assertFinished(swarm: SimulatedCluster, { key }: ClusterKeyChange): void {
  swarm.referee.rest(5_000)
  swarm.settle('rotated')
  for (const host of swarm.running) {
    assert.deepEqual(host.agent?.view().keyIds, [createClusterKey(key).id], host.name)
    assert.deepEqual(problemCodesOf(host), [], host.name)
  }
}

story(
  'no packet is lost, and status names the hosts that have the old key',
  (swarm, [a, b, c, d]) => {
    swarm.onNote = ({ code }) => assert.ok(!/node-down|peer-disconnected|missed/.test(code), code)
    swarm.referee.keepTraffic(() => {
      const line = rotateClusterKey(swarm, b)
      switchClusterKey(d, line)
      swarm.referee.rest(120_000)
      assert.deepEqual(problemsOf(b), [
        { code: 'key-rotating', nodes: [a.name, c.name], absent: [] },
      ])
      assert.deepEqual(problemsOf(a), [{ code: 'key-outdated', nodes: [b.name, d.name] }])
      for (const host of [c, a]) switchClusterKey(host, line)
      assertFinished(swarm, line)
      swarm.referee.stayQuiet('rotated')
    })
  },
)

story(
  'a locked-out host returns neither through an unswitched host nor under a new identity',
  (swarm, [a, b, c, d]) => {
    const subnet = swarm.subnetOf(d)
    swarm.disown(d)
    const line = rotateClusterKey(swarm, b, [d])
    swarm.world.runFor(50)
    assert.ok(!routesTo(b, subnet) && routesTo(a, subnet))
    swarm.referee.rest(60_000)
    assert.equal(nodeAsSeenBy(b, d), undefined)
    assert.ok(b.agent?.view().convergence.converged, 'differing records are expected')

    const disguised = swarm.impersonate(d)
    swarm.referee.rest(30_000)
    assert.equal(nodeAsSeenBy(c, disguised)?.connected, true)
    assert.equal(nodeAsSeenBy(b, disguised), undefined)
    assert.equal(
      b.agent?.forTransport.admitsKey(
        disguised.config.self,
        createClusterKey(a.keyFiles?.key ?? '').id,
      ),
      false,
    )
    // This host has known the new identity, but the line's roster is older.
    switchClusterKey(c, line)
    swarm.world.runFor(50)
    assert.equal(nodeAsSeenBy(c, disguised), undefined)

    // This host drops it at its next start.
    crashAndRestart(swarm, a, () => switchClusterKey(a, line))
    assertFinished(swarm, line)
    swarm.referee.rest(120_000)
    for (const host of swarm.hosts) assert.equal(host.agent?.view().nodes.length, 3)
  },
)

story('a locked-out host cannot evict a host that is down', (swarm, [, b, c, d]) => {
  swarm.disown(d)
  rotateClusterKey(swarm, b, [d])
  swarm.crash(c)
  swarm.referee.rest(5_000)
  d.command({ type: 'evict', node: c.config.self })
  swarm.referee.rest(120_000)
  assert.equal(nodeAsSeenBy(d, c), undefined)
  assert.ok(routesTo(b, swarm.subnetOf(c)))
})

story(
  'a host returns with the old key after even its tombstone has expired',
  (swarm, [a, b, c, d]) => {
    swarm.powerOff(d)
    const line = rotateClusterKey(swarm, a)
    for (const host of [b, c]) switchClusterKey(host, line)
    swarm.referee.rest(hourMs / 6)
    for (const host of [a, b, c]) crashAndRestart(swarm, host)
    swarm.referee.rest(10_000)
    assert.equal(a.agent?.view().tombstones, 0)
    assert.deepEqual(problemsOf(a), [
      { code: 'key-rotating', nodes: [], absent: [{ id: d.config.self, name: d.name }] },
    ])
    swarm.powerOn(d)
    swarm.settle('back')
    assert.ok(canReach(swarm, d, b))
    switchClusterKey(d, line)
    assertFinished(swarm, line)
  },
)

for (const [when, awayMs] of [
  ['still has its subnet', 10_000],
  ['was evicted long ago', hourMs / 6],
] as const) {
  story(
    `one eviction ends the wait on all hosts for a host that ${when}`,
    (swarm, [a, b, c, d]) => {
      swarm.powerOff(d)
      const line = rotateClusterKey(swarm, a)
      for (const host of [b, c]) switchClusterKey(host, line)
      swarm.referee.rest(awayMs)
      swarm.command(b, { type: 'evict', node: d.name })
      swarm.referee.rest(90_000)
      assertFinished(swarm, line)
      swarm.powerOn(d)
      swarm.referee.rest(60_000)
      assert.equal(nodeAsSeenBy(a, d), undefined)
      switchClusterKey(d, line)
      swarm.referee.rest(20_000)
      assertFinished(swarm, line)
    },
  )
}

story(
  'a finished rotation stays finished, also for a host that has lost its state',
  (swarm, [a, b, c, d]) => {
    const line = rotateClusterKey(swarm, a)
    for (const host of [b, c, d]) switchClusterKey(host, line)
    assertFinished(swarm, line)
    swarm.leave(d)
    crashAndRestart(swarm, b)
    swarm.world.runFor(1)
    assert.equal(b.agent?.view().keyIds.length, 1)
    swarm.setUpAnew(c)
    swarm.referee.rest(60_000)
    assertFinished(swarm, line)
  },
)

story(
  "of two rotations at once the later wins everywhere, and keeps the other one's host out",
  (swarm, [a, b, c, d]) => {
    swarm.disown(d)
    const earlier = rotateClusterKey(swarm, a, [d])
    swarm.world.runFor(0.01)
    const later = rotateClusterKey(swarm, b)
    swarm.referee.keepTraffic(() => {
      swarm.referee.rest(30_000)
      assert.deepEqual(problemCodesOf(a), ['key-outdated', 'key-rotating'])
      assert.deepEqual(problemCodesOf(b), ['key-rotating'])
      assert.equal(switchClusterKey(b, earlier), 'losing-rival')
      assert.equal(switchClusterKey(a, later), 'winning-rival')
      assert.equal(switchClusterKey(c, later), 'next')
      assert.equal(switchClusterKey(a, earlier), 'earlier')
      assert.equal(switchClusterKey(a, later), 'applied')
      swarm.referee.rest(30_000)
      assert.equal(nodeAsSeenBy(a, d), undefined)
      // The advice of the command that has replaced a lock-out.
      const last = rotateClusterKey(swarm, a)
      for (const host of [b, c]) assert.equal(switchClusterKey(host, last), 'next')
      assertFinished(swarm, last)
    })
  },
)

story('a host may skip the line of an unfinished rotation', (swarm, [a, b, c, d]) => {
  swarm.disown(d)
  switchClusterKey(b, rotateClusterKey(swarm, a, [d]))
  swarm.referee.rest(5_000)
  const line = rotateClusterKey(swarm, b)
  swarm.referee.keepTraffic(() => {
    for (const host of [c, a]) assert.equal(switchClusterKey(host, line), 'next')
    assertFinished(swarm, line)
  })
})

story(
  'a cluster that is not fully meshed locks a host out, and loses no packet',
  (swarm, [a]) => {
    swarm.referee.rest(60_000)
    const stolen = swarm.host(17)
    swarm.disown(stolen)
    swarm.referee.keepTraffic(() => {
      const line = rotateClusterKey(swarm, a, [stolen])
      for (const host of swarm.world.random.shuffled(swarm.hosts)) {
        switchClusterKey(host, line)
        swarm.world.runFor(1_000)
      }
      assertFinished(swarm, line)
    })
  },
  40,
)

for (let seed = first; seed < first + Number(process.env.SEEDS ?? 4); seed += 1) {
  // By default, this includes the storms 10 to 12, whose hosts are behind NAT.
  const drawn = 9 + seed
  test(`storm ${drawn}: ${rolloutUnderFaultsScenario(drawn).promise}`, () => {
    const nodes = [4, 5, 6, 8][drawn % 4] ?? 4
    const { violations, again } = simulate({
      scenario: rolloutUnderFaultsScenario(drawn),
      nodes,
      seed: drawn,
    })
    assert.deepEqual(violations, [], `npm run sim -- ${again}`)
  })
}
