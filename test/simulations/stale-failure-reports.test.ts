/** Tests which hosts count as down for agents that have been away themselves. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { defaultScenarioPool } from '../../simulations/sim/scenario.ts'
import { SimulatedWorld } from '../../simulations/sim/world.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'
import { canReach, crashAndRestart, nodeAsSeenBy } from './encrypted-cluster.ts'

function cluster(nodes: number, { isSigned = false } = {}): SimulatedCluster {
  const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
  const swarm = new SimulatedCluster({
    world: new SimulatedWorld(1),
    nodes,
    faults,
    pool: defaultScenarioPool(),
    seeds: [0],
    isSigned,
  })
  swarm.start(swarm.hosts, 500)
  swarm.settle('start')
  swarm.world.runFor(60_000)
  return swarm
}

const isTurned = ({ kernel }: SimulatedHost, subnet: string | undefined): boolean =>
  kernel.routes.some(
    ({ prefix, target }) => prefix.text === subnet && target.type === 'unreachable',
  )

for (const gapMs of [200, 5_000]) {
  test(`hosts keep their routes to each other if their agents start ${gapMs} ms apart, but not to one that stays down`, () => {
    const swarm = cluster(20)
    const { world } = swarm
    const dead = swarm.host(1)
    const returning = swarm.hosts.slice(2, 8)
    const subnets = returning.map((host) => swarm.subnetOf(host))
    for (const host of [dead, ...returning]) swarm.powerOff(host)
    swarm.settle('outage')
    const turned = new Set<string>()
    swarm.checkKernel = (host) => {
      for (const subnet of returning.includes(host) ? subnets : [])
        if (isTurned(host, subnet)) turned.add(`${host.name} ${subnet}`)
      return []
    }
    for (const { config } of returning) swarm.network.setPower(config.self, true)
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

test('a host that died without an uplink counts as down, although its watchers have restarted since', () => {
  const swarm = cluster(3)
  const dead = swarm.host(2)
  dead.kernel.setLink('eth0', 'down')
  swarm.world.runFor(5_000)
  swarm.powerOff(dead)
  for (const host of swarm.running) crashAndRestart(swarm, host)
  swarm.world.runFor(30_000)
  assert.deepEqual(
    swarm.running.map((host) => nodeAsSeenBy(host, dead)?.liveness),
    ['host-down', 'host-down'],
  )
})

test('a revoked host is routed again with a new certificate, although an older state has lowered its version', () => {
  const swarm = cluster(3, { isSigned: true })
  const host = swarm.host(2)
  const copy = host.store.load()
  for (let round = 0; round < 2; round += 1) {
    crashAndRestart(swarm, host)
    swarm.world.runFor(5_000)
  }
  swarm.revoke(host)
  swarm.world.runFor(5_000)
  crashAndRestart(swarm, host, () => swarm.restoreBackup(host, copy))
  swarm.world.runFor(5_000)
  swarm.issueCertificate(host)
  swarm.world.runFor(30_000)
  assert.ok(canReach(swarm, swarm.host(0), host))
  swarm.settle('the checkers agree', 1_000)
  assert.deepEqual(swarm.violations, [])
})

test('a host that is restored from before a revocation learns it again from its first peer', () => {
  const swarm = cluster(4, { isSigned: true })
  const revoked = swarm.host(3)
  const members = swarm.hosts.filter((host) => host !== revoked)
  const backups = new Map(members.map((host) => [host, host.store.load()]))
  swarm.revoke(revoked)
  swarm.world.runFor(5_000)
  // One after the other, so that no host is left that has had the revocation all along.
  for (const [host, backup] of backups) {
    crashAndRestart(swarm, host, () => swarm.restoreBackup(host, backup))
    swarm.world.runFor(5_000)
    assert.deepEqual(
      members.filter((each) => canReach(swarm, each, revoked)).map(({ name }) => name),
      [],
    )
  }
})

test('the checker of agreement waits for the answer on a connection that has just opened', () => {
  const swarm = cluster(34)
  const host = swarm.host(1)
  swarm.world.after(69_999, () => {
    const stranger = swarm.hosts.find(
      (other) => other !== host && !nodeAsSeenBy(host, other)?.connected,
    )
    assert.ok(stranger)
    host.connectNow(stranger)
  })
  swarm.monitor.expectNoActivity('calm')
  assert.deepEqual(swarm.violations, [])
})

test('the simulated kernel has the route of an address that came while an owned route had its key', () => {
  const { kernel } = cluster(3).host(0)
  const route = kernel.routes.find(({ owned }) => owned)
  assert.ok(route)
  const { prefix, metric } = route
  const ifindex = kernel.addLink('other')
  kernel.addAddress({ ifindex, address: gatewayOf(prefix), length: prefix.length })
  kernel.apply([{ type: 'remove', key: { prefix, metric } }])
  assert.deepEqual(kernel.routeTo(gatewayOf(prefix)), { type: 'other', ifindex, text: '' })
})

test('a host that has just returned turns away the routes of a peer that dies next, as soon as the others do', () => {
  const swarm = cluster(16)
  const { world, hosts } = swarm
  for (const victim of hosts.slice(1, 6)) {
    const others = hosts.filter((host) => host !== victim)
    const subnet = swarm.subnetOf(victim)
    swarm.partition([others, [victim]])
    world.runFor(5_000)
    const late = others.filter((host) => !isTurned(host, subnet))
    assert.deepEqual(
      late.map(({ name }) => name),
      [],
    )
    world.runFor(10_000)
    swarm.heal()
    world.runFor(4_000)
  }
})

test('an agent in a large cluster measures the MTU of a tunnel that it had no time for before its restart', () => {
  const swarm = cluster(40)
  const host = swarm.host(1)
  const { kernel } = host
  kernel.conditions = { dropsPoolSources: true, mtu: 1_400 }
  swarm.world.runFor(300_000)
  const mtuTo = (other: SimulatedHost) => nodeAsSeenBy(host, other)?.paths[0]?.mtu
  const strangers = swarm.hosts.slice(2).filter((other) => !nodeAsSeenBy(host, other)?.connected)
  assert.ok(strangers.length > 3)
  for (const other of strangers.slice(-3)) {
    const route = kernel.routes.find(({ prefix }) => prefix.text === swarm.subnetOf(other))
    assert.ok(route?.target.type === 'tunnel')
    const key = route
    const target = { ...route.target, mtu: 1_450 }
    crashAndRestart(swarm, host, () =>
      kernel.apply([
        { type: 'remove', key },
        { type: 'add', key, target },
      ]),
    )
    swarm.world.runFor(20_000)
    assert.equal(mtuTo(other), 1_364)
  }
})
