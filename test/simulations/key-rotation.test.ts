/** Changes the cluster key of simulated hosts, in stories and in storms. `SEEDS=200` plays more storms, from `SEED` on. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import {
  copyKeyFile,
  distributeClusterKey,
  joinWithInvitation,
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
import type { SignedEntry } from '../../src/core/records/record.ts'
import type { DeltaMessage } from '../../src/core/vocabulary/sync-message.ts'
import { type ClusterKeyChange, clusterKeyFromHex } from '../../src/wire/cluster-key.ts'
import { randomSeed as first } from '../seed.ts'
import { canReach, crashAndRestart, nodeAsSeenBy, problemCodesOf } from './encrypted-cluster.ts'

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

const deltaOf = (entry: SignedEntry): DeltaMessage => ({
  type: 'delta',
  carried: [{ entry, remainMs: Number.POSITIVE_INFINITY }],
  want: [],
  last: false,
})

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

for (const where of ['the same host', 'another host'])
  story(
    `a rotation right after an eviction on ${where} ends when the eviction takes effect`,
    (cluster, [a, b, c, d]) => {
      cluster.powerOff(d)
      cluster.monitor.runUnmeasured(10_000)
      cluster.command(where === 'the same host' ? a : b, { type: 'evict', node: d.name })
      const change = rotateClusterKey(cluster, a)
      assert.equal(change.roster.length, 4)
      for (const host of [b, c]) switchClusterKey(host, change)
      cluster.monitor.runUnmeasured(60_000)
      assertFinished(cluster, change)
      for (const host of [a, b, c])
        assert.deepEqual(host.agent?.view().lockedOut, [{ node: d.config.self, name: d.name }])
    },
  )

story('a locked-out host stays listed until it gets the key again', (cluster, [a, b, , d]) => {
  lockOutLongAgo(cluster, d)
  crashAndRestart(cluster, b)
  cluster.monitor.runUnmeasured(5_000)
  assert.deepEqual(b.agent?.view().lockedOut, [{ node: d.config.self, name: d.name }])
  joinWithInvitation(a, d)
  cluster.monitor.runUnmeasured(60_000)
  assert.ok(nodeAsSeenBy(b, d))
  assert.deepEqual(b.agent?.view().lockedOut, [])
})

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

story('a lock-out wins against a routine rotation of the same time', (cluster, [a, b, c, d]) => {
  cluster.markStolen(d)
  const lockOut = rotateClusterKey(cluster, a, [d])
  const routine = rotateClusterKey(cluster, b)
  cluster.monitor.withTrafficChecks(() => {
    cluster.monitor.runUnmeasured(30_000)
    assert.deepEqual(problemCodesOf(a), ['key-rotating'])
    assert.deepEqual(problemCodesOf(b), ['key-outdated', 'key-rotating'])
    assert.equal(switchClusterKey(a, routine), 'losing-rival')
    assert.equal(switchClusterKey(b, lockOut), 'winning-rival')
    assert.equal(switchClusterKey(c, lockOut), 'next')
    assert.equal(switchClusterKey(b, routine), 'earlier')
    assert.equal(switchClusterKey(b, lockOut), 'applied')
    assertFinished(cluster, lockOut)
  })
})

story(
  'a host that never switches can be locked out after any number of rotations',
  (cluster, [a, b, c, d]) => {
    cluster.monitor.withTrafficChecks(() => {
      for (let count = 0; count < 20; count += 1) {
        const change = rotateClusterKey(cluster, a)
        for (const host of [b, c]) switchClusterKey(host, change)
        cluster.monitor.runUnmeasured(3_000)
      }
      crashAndRestart(cluster, d)
      cluster.settle('rotated')
      cluster.monitor.runUnmeasured(10_000)
    })
    assert.equal(nodeAsSeenBy(a, d)?.connected, true)
    assert.equal(a.agent?.view().keyIds.length, 8)
    cluster.markStolen(d)
    const change = rotateClusterKey(cluster, a, [d])
    for (const host of [b, c]) switchClusterKey(host, change)
    assertFinished(cluster, change)
  },
)

/** Locks `stolen` out, and then rotates again, so that no host has that rotation in its history any more. */
function lockOutLongAgo(cluster: SimulatedCluster, stolen: SimulatedHost): ClusterKeyChange {
  cluster.markStolen(stolen)
  const changes = [[stolen], []].map((excluded) => {
    const change = rotateClusterKey(cluster, cluster.host(0), excluded)
    for (const host of cluster.hosts) switchClusterKey(host, change)
    assertFinished(cluster, change)
    cluster.monitor.runUnmeasured(90_000)
    return change
  })
  return changes[1] ?? assert.fail()
}

for (const way of ['line', 'invitation', 'key file'] as const)
  for (const isRunning of way === 'key file' ? [false] : [false, true])
    story(
      `a restored host ${isRunning ? 'whose agent runs ' : ''}comes back by the current ${way}, without the host that was locked out`,
      (cluster, [a, , c, d]) => {
        const state = c.store.load()
        const { settings } = c
        const subnet = cluster.subnetOf(d)
        const change = lockOutLongAgo(cluster, d)
        cluster.crash(c)
        cluster.restoreBackup(c, state)
        c.settings = settings
        c.kernel.reboot()
        if (isRunning) {
          cluster.start([c], 0)
          cluster.monitor.runUnmeasured(60_000)
          assert.ok(routesTo(c, subnet), 'with the old key, it knows no better')
        }
        if (way === 'line') assert.equal(switchClusterKey(c, change), 'later')
        else if (way === 'invitation') joinWithInvitation(a, c)
        else copyKeyFile(change.key, c)
        cluster.start([c], 0)
        cluster.world.runFor(50)
        assert.ok(!routesTo(c, subnet))
        cluster.monitor.runUnmeasured(30_000)
        assertFinished(cluster, change)
        for (const host of cluster.hosts) assert.equal(nodeAsSeenBy(host, d), undefined, host.name)
      },
    )

story(
  'no host takes a locked-out node from a member that passes its record on',
  (cluster, [a, b, c, d]) => {
    const entry = cluster.ownEntryOf(d) ?? assert.fail('no record')
    const { key } = lockOutLongAgo(cluster, d)
    crashAndRestart(cluster, b, () => copyKeyFile(key, b))
    cluster.monitor.runUnmeasured(10_000)
    for (const host of [a, b]) {
      host.deliver({ type: 'sync-received', peer: c.config.self, message: deltaOf(entry) })
      cluster.world.runFor(10)
      assert.equal(nodeAsSeenBy(host, d), undefined, host.name)
    }
  },
)

story(
  'a record without proofs that was stored under an old key admits nobody',
  (cluster, [, , c, d]) => {
    const { keys: _, ...stripped } = cluster.ownEntryOf(d)?.body ?? assert.fail('no record')
    const state = c.store.load()
    const known = [
      ...state.known.filter(({ entry }) => entry.body.origin !== d.config.self),
      { entry: d.config.signEntry(stripped), remainMs: Number.POSITIVE_INFINITY },
    ]
    const change = lockOutLongAgo(cluster, d)
    crashAndRestart(cluster, c, () => {
      cluster.restoreBackup(c, { ...state, known })
      copyKeyFile(change.key, c)
    })
    cluster.monitor.runUnmeasured(30_000)
    assertFinished(cluster, change)
  },
)

story(
  'a host whose settings alone are restored keeps its routes, and the stolen host out',
  (cluster, [a, , c, d]) => {
    const { settings } = c
    const change = lockOutLongAgo(cluster, d)
    crashAndRestart(cluster, c, () => {
      c.settings = settings
    })
    cluster.monitor.runUnmeasured(60_000)
    crashAndRestart(cluster, c)
    cluster.monitor.runUnmeasured(60_000)
    d.connectNow(c)
    cluster.monitor.runUnmeasured(10_000)
    assert.equal(nodeAsSeenBy(c, d), undefined)
    assert.ok(canReach(cluster, a, c) && problemCodesOf(c)?.includes('key-restored'))
    switchClusterKey(c, change)
    cluster.monitor.runUnmeasured(30_000)
    assertFinished(cluster, change)
  },
)

story(
  'a host from the middle of a rotation follows the majority, which has finished without a node',
  (cluster, [a, b, c, d]) => {
    cluster.powerOff(d)
    const change = rotateClusterKey(cluster, a)
    for (const host of [b, c]) switchClusterKey(host, change)
    cluster.monitor.runUnmeasured(5_000)
    const state = c.store.load()
    cluster.command(a, { type: 'evict', node: d.name })
    cluster.markStolen(d)
    cluster.monitor.runUnmeasured(hourMs / 6)
    crashAndRestart(cluster, c, () => cluster.restoreBackup(c, state))
    cluster.network.setPower(d.config.self, true)
    d.start()
    cluster.monitor.runUnmeasured(10_000)
    assert.ok(nodeAsSeenBy(c, d), 'the roster has it')
    cluster.monitor.runUnmeasured(60_000)
    assert.equal(nodeAsSeenBy(c, d), undefined)
    assertFinished(cluster, change)
  },
)

story(
  'a minority that claims to have finished cuts off no host',
  (cluster, [a, b, c, d]) => {
    const change = rotateClusterKey(cluster, a)
    for (const host of cluster.hosts) if (host !== d) switchClusterKey(host, change)
    cluster.monitor.runUnmeasured(5_000)
    for (const liar of [b, c]) {
      const { body } = cluster.ownEntryOf(liar) ?? assert.fail('no record')
      cluster.crash(liar)
      const keys = { serial: change.serial, proofs: body.keys?.proofs.slice(0, 1) ?? [] }
      const version = { ...body.version, seqno: body.version.seqno + 1 }
      const entry = liar.config.signEntry({ ...body, keys, version })
      a.deliver({ type: 'sync-received', peer: d.config.self, message: deltaOf(entry) })
    }
    cluster.monitor.runUnmeasured(120_000)
    assert.equal(nodeAsSeenBy(a, c)?.record.keys?.proofs.length, 1)
    assert.ok(canReach(cluster, a, d))
  },
  6,
)

story(
  'no packet is lost if all agents restart with a key that was replaced by hand',
  (cluster, [, , , d]) => {
    const key = '34'.repeat(32)
    const subnet = cluster.subnetOf(d)
    cluster.markStolen(d)
    cluster.monitor.withTrafficChecks(() => {
      for (const host of cluster.hosts) {
        cluster.crash(host)
        copyKeyFile(key, host)
      }
      for (const host of cluster.hosts) {
        cluster.start([host], 0)
        cluster.monitor.runUnmeasured(10_000)
      }
      cluster.monitor.runUnmeasured(30_000)
      cluster.settle('replaced')
    })
    assert.ok(cluster.hosts.every((host) => !routesTo(host, subnet)))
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
