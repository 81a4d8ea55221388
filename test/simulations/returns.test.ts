/** Tests what hosts make of each other's absence when they return from an outage together. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Host } from '../../simulations/sim/host.ts'
import { wide } from '../../simulations/sim/scenario.ts'
import { Swarm } from '../../simulations/sim/swarm.ts'
import { World } from '../../simulations/sim/world.ts'

const isTurned = ({ kernel }: Host, subnet: string | undefined): boolean =>
  kernel.routes.some(
    ({ prefix, target }) => prefix.text === subnet && target.type === 'unreachable',
  )

for (const gapMs of [200, 5_000]) {
  test(`hosts keep their routes to each other if their agents start ${gapMs} ms apart, but not to one that stays down`, () => {
    const world = new World(1)
    const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
    const swarm = new Swarm({ world, nodes: 20, faults, pool: wide(), seeds: [0] })
    swarm.start(swarm.hosts, 500)
    swarm.settle('start')
    world.runFor(60_000)
    const [dead, returning] = [swarm.host(1), swarm.hosts.slice(2, 8)]
    const subnets = returning.map((host) => swarm.subnetOf(host))
    for (const host of [dead, ...returning]) swarm.powerOff(host)
    swarm.settle('outage')
    const turned = new Set<string>()
    swarm.checkKernel = (host) => {
      for (const subnet of returning.includes(host) ? subnets : [])
        if (isTurned(host, subnet)) turned.add(`${host.name} ${subnet}`)
      return []
    }
    for (const { config } of returning) swarm.network.power(config.self, true)
    for (const host of returning) {
      swarm.start([host], 0)
      world.runFor(gapMs)
    }
    world.runFor(5_000)
    assert.deepEqual([...turned], [])
    assert.ok(returning.every((host) => isTurned(host, swarm.subnetOf(dead))))
    swarm.settle('back')
    assert.deepEqual(swarm.violations, [])
  })
}
