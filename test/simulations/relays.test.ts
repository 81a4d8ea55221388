/** Tests that a silent encrypted path falls back to a relay, stays there through restarts, and returns. */

import assert from 'node:assert/strict'
import { addressOf } from '../../simulations/literal.ts'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { locationBehindNat } from '../../simulations/sim/location.ts'
import { enableEncryption } from '../../simulations/sim/make-host.ts'
import { natSiteFaults } from '../../simulations/sim/sites.ts'
import {
  canReach,
  crashAndRestart,
  nodeAsSeenBy,
  problemCodesOf,
  testWithEncryptedCluster,
} from './stories.ts'

const guests = locationBehindNat(addressOf('203.0.113.1'), 'guests')
const pathOf = (a: SimulatedHost, b: SimulatedHost) => nodeAsSeenBy(a, b)?.paths[0]

function assertPath(
  swarm: SimulatedCluster,
  [a, b]: readonly [SimulatedHost, SimulatedHost],
  kind: string,
): void {
  assert.deepEqual([pathOf(a, b)?.kind, pathOf(b, a)?.kind], [kind, kind])
  assert.ok(canReach(swarm, a, b))
}

/** Returns two hosts of one outside address, of which the second has moved to another network. */
function separate(swarm: SimulatedCluster, open: number): readonly [SimulatedHost, SimulatedHost] {
  const pair = [swarm.host(open), swarm.host(open + 3)] as const
  swarm.relocate(pair[1], guests)
  swarm.referee.rest(30_000)
  assertPath(swarm, pair, 'relay')
  return pair
}

testWithEncryptedCluster(
  'two networks behind one address use a relay until they are joined',
  { nodes: 5, open: 1 },
  (swarm) => {
    const pair = separate(swarm, 1)
    swarm.onNote = ({ code }) => swarm.expect(!/node-down|missed-by-others|silent/.test(code), code)
    swarm.referee.rest(600_000)
    assertPath(swarm, pair, 'relay')
    swarm.relocate(pair[1], pair[0].location, pair[1].place)
    swarm.referee.rest(80_000)
    assertPath(swarm, pair, 'wireguard')
    assert.deepEqual(swarm.hosts.flatMap(problemCodesOf), [])
  },
)

testWithEncryptedCluster(
  'a restart on a detour loses no packet',
  { nodes: 5, open: 1 },
  (swarm) => {
    const pair = separate(swarm, 1)
    swarm.referee.keepTraffic(() => {
      for (const hosts of [pair.slice(0, 1), pair.slice(1), pair, swarm.hosts]) {
        for (const host of hosts) crashAndRestart(swarm, host)
        swarm.referee.rest(30_000)
      }
    })
    assertPath(swarm, pair, 'relay')
  },
)

testWithEncryptedCluster('a detour moves to the next relay', { nodes: 6, open: 2 }, (swarm) => {
  const pair = separate(swarm, 2)
  const relay = swarm.hosts.find(({ name }) => name === pathOf(...pair)?.relay)
  assert.ok(relay)
  swarm.powerOff(relay)
  swarm.referee.rest(15_000)
  assertPath(swarm, pair, 'relay')
})

testWithEncryptedCluster(
  'traffic does not move to a relay that cannot reach the host either',
  { nodes: 3, open: 2 },
  (swarm) => {
    const server = swarm.host(1)
    const hidden = swarm.host(2)
    natSiteFaults['blocked-port'](swarm, [server])
    swarm.onNote = ({ code }) => swarm.expect(code !== 'path-changed', code)
    swarm.referee.rest(120_000)
    assert.deepEqual(
      [pathOf(hidden, server)?.kind, pathOf(hidden, server)?.state],
      ['wireguard', 'silent'],
    )
  },
)

testWithEncryptedCluster(
  'a detour that falls silent ends, so that the advice is about the direct path',
  { nodes: 5, open: 1 },
  (swarm) => {
    const [host, guest] = separate(swarm, 1)
    natSiteFaults['blocked-port'](swarm, [guest])
    swarm.referee.rest(90_000)
    assert.deepEqual(
      [pathOf(host, guest)?.kind, pathOf(host, guest)?.state],
      ['wireguard', 'silent'],
    )
  },
)

testWithEncryptedCluster(
  'two networks behind one address report their silence if no host relays',
  { nodes: 5, open: 1 },
  (swarm) => {
    const server = swarm.host(0)
    const host = swarm.host(1)
    const guest = swarm.host(4)
    crashAndRestart(swarm, server, () =>
      enableEncryption(server, { isRequired: true, isRelay: false }, new Uint8Array(32)),
    )
    swarm.relocate(guest, guests)
    swarm.referee.rest(60_000)
    for (const one of [host, guest])
      assert.ok(problemCodesOf(one)?.includes('encrypted-path-silent'))
  },
)
