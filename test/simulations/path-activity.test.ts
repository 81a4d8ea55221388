/** Tests that a broken path is found soon if it carries traffic. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { defaultScenarioPool } from '../../simulations/sim/scenario.ts'
import { SimulatedWorld } from '../../simulations/sim/world.ts'
import { address } from '../../src/core/ip/address.ts'
import { ringNeighbours } from '../../src/core/records/ring.ts'
import { nodeAsSeenBy, problemCodesOf } from './encrypted-cluster.ts'

const world = new SimulatedWorld(1)
const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
const cluster = new SimulatedCluster({
  world,
  nodes: 40,
  faults,
  pool: defaultScenarioPool(),
  seeds: [0],
})
cluster.start(cluster.hosts, 500)
cluster.settle('start')
world.runFor(60_000)

const strangersOf = (host: SimulatedHost): SimulatedHost[] =>
  cluster.hosts.filter((other) => other !== host && !nodeAsSeenBy(host, other)?.connected)

const subnetsOf = (hosts: readonly SimulatedHost[]) =>
  hosts.map((host) => address(4, parsePrefixOrThrow(cluster.subnetOf(host) ?? '').first))

function talk(host: SimulatedHost, to: readonly SimulatedHost[], answering = to): void {
  host.kernel.recentTraffic = { sent: subnetsOf(to), heard: subnetsOf(answering) }
}

test('a path with traffic gets three probes a minute, and more while no packet comes back', () => {
  const host = cluster.host(1)
  const others = strangersOf(host).slice(0, 10)
  const probesInTwoMinutes = (): number => {
    world.runFor(10_000)
    const before = host.probesSent
    world.runFor(120_000)
    return host.probesSent - before
  }
  assert.equal(probesInTwoMinutes(), 30)
  // The routine tests reach these paths too, and shift their rounds.
  const addedPerPath = () => Math.round((probesInTwoMinutes() - 30) / others.length)
  talk(host, others)
  assert.equal(addedPerPath(), 6)
  talk(host, others, [])
  assert.equal(addedPerPath(), 15)
  talk(host, [])
})

test('a host whose packets arrive is not dialled by all its clients, although its firewall drops the probes', () => {
  const server = cluster.host(2)
  const clients = strangersOf(server)
  server.kernel.conditions = { acceptsOnlyReplies: true }
  for (const client of clients) talk(client, [server])
  world.runFor(10_000)
  // A few dial it for their routine tests.
  assert.ok(strangersOf(server).length > 0.75 * clients.length)
  server.kernel.conditions = {}
  for (const client of clients) talk(client, [])
})

/** Leaves out the neighbours on the ring, which watch each other anyway. */
function peersOf(host: SimulatedHost): SimulatedHost[] {
  const ring = cluster.hosts.map(({ config }) => config.self).sort()
  const watched = ringNeighbours(host.config.self, ring, () => true)
  return cluster.hosts.filter(
    (other) => nodeAsSeenBy(host, other)?.connected && !watched.has(other.config.self),
  )
}

for (const [at, laterMs] of [0, 0, 5_000, 5_000, 10_000, 10_000, 15_000, 15_000].entries()) {
  const [whom, choose] = at % 2 ? ['a peer', peersOf] : ['a host without a connection', strangersOf]
  test(`a host that talks to all others reports a cut to ${whom} within 30 s, ${laterMs} ms into a round`, () => {
    const host = cluster.hosts.filter((each) => choose(each).length > 0)[3 + at] as SimulatedHost
    const [other] = choose(host) as [SimulatedHost]
    const rest = cluster.hosts.filter((each) => each !== host && each !== other)
    talk(host, [other, ...rest])
    world.runFor(4_000 + laterMs)
    cluster.network.mute([host.config.self], [other.config.self])
    // The kernel remembers the last answer for this long.
    world.runFor(5_000)
    talk(host, [other, ...rest], rest)
    world.runFor(25_000)
    assert.deepEqual(problemCodesOf(host), ['path-silent'])
    cluster.network.unmute()
    talk(host, [])
    world.runFor(30_000)
    assert.deepEqual(problemCodesOf(host), [])
  })
}
