/** Kills agents while they write, and checks that they never contradict an earlier record of the same version. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import { SimulatedWorld } from '../../simulations/sim/world.ts'

/** The number of seeds. Each kills at other moments. */
const runs = Number(process.env.SEEDS ?? 10)

test('no crash leads to two different records of one version', () => {
  let kills = 0
  for (let seed = 1; seed <= runs; seed += 1) {
    const world = new SimulatedWorld(seed)
    const cluster = new SimulatedCluster({
      world,
      nodes: 3,
      faults: { latencyMs: [0.1, 2], lossRate: 0, duplicateRate: 0 },
      pool: { prefix: parsePrefixOrThrow('172.16.0.0/12'), subnetLength: 22 },
      seeds: [0],
    })
    cluster.start(cluster.hosts, 5)
    world.runFor(3_000)
    for (let round = 0; round < 30; round += 1) {
      const host = world.random.sample(cluster.hosts, 1)[0]
      if (!host?.isRunning) continue
      const prefix = parsePrefixOrThrow(`192.168.${round % 8}.0/24`)
      host.command({ type: round % 3 === 2 ? 'withdraw' : 'announce', prefix })
      // A write takes some milliseconds, so many kills interrupt one, including the first write of a start.
      world.runFor(world.random.between(0, 8))
      if (host.isRunning) cluster.crash(host)
      cluster.start([host], 0)
      kills += 1
      world.runFor(world.random.between(0, 60))
    }
    assert.deepEqual(
      cluster.violations.filter(({ checker }) => checker === 'versions'),
      [],
      `seed ${seed}`,
    )
  }
  assert.ok(kills > runs)
})
