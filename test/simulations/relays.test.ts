/** Tests that a silent encrypted path falls back to a relay, stays there through restarts, and returns. */

import assert from 'node:assert/strict'
import { parseAddressOrThrow } from '../../simulations/parse-or-throw.ts'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { locationBehindNat } from '../../simulations/sim/location.ts'
import { enableEncryption } from '../../simulations/sim/make-host.ts'
import { natSiteFaultInjectors } from '../../simulations/sim/sites.ts'
import {
  canReach,
  crashAndRestart,
  nodeAsSeenBy,
  problemCodesOf,
  testWithEncryptedCluster,
} from './encrypted-cluster.ts'

const guests = locationBehindNat(parseAddressOrThrow('203.0.113.1'), 'guests')
const pathOf = (a: SimulatedHost, b: SimulatedHost) => nodeAsSeenBy(a, b)?.paths[0]

function assertPath(
  cluster: SimulatedCluster,
  [a, b]: readonly [SimulatedHost, SimulatedHost],
  kind: string,
): void {
  assert.deepEqual([pathOf(a, b)?.kind, pathOf(b, a)?.kind], [kind, kind])
  assert.ok(canReach(cluster, a, b))
}

/** Returns two hosts of one outside address, of which the second has moved to another network. */
function separate(
  cluster: SimulatedCluster,
  open: number,
): readonly [SimulatedHost, SimulatedHost] {
  const pair = [cluster.host(open), cluster.host(open + 3)] as const
  cluster.relocate(pair[1], guests)
  cluster.monitor.runUnmeasured(30_000)
  assertPath(cluster, pair, 'relay')
  return pair
}

testWithEncryptedCluster(
  'two networks behind one address use a relay until they are joined',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    const pair = separate(cluster, 1)
    cluster.onNote = ({ code }) =>
      cluster.expect(!/node-down|missed-by-others|silent/.test(code), code)
    cluster.monitor.runUnmeasured(600_000)
    assertPath(cluster, pair, 'relay')
    cluster.relocate(pair[1], pair[0].location, pair[1].uplinkAddresses)
    cluster.monitor.runUnmeasured(80_000)
    assertPath(cluster, pair, 'wireguard')
    assert.deepEqual(cluster.hosts.flatMap(problemCodesOf), [])
  },
)

testWithEncryptedCluster(
  'a restart on a detour loses no packet',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    const pair = separate(cluster, 1)
    cluster.monitor.withTrafficChecks(() => {
      for (const hosts of [pair.slice(0, 1), pair.slice(1), pair, cluster.hosts]) {
        for (const host of hosts) crashAndRestart(cluster, host)
        cluster.monitor.runUnmeasured(30_000)
      }
    })
    assertPath(cluster, pair, 'relay')
  },
)

testWithEncryptedCluster(
  'a detour moves to the next relay',
  { nodes: 6, publicHostCount: 2 },
  (cluster) => {
    const pair = separate(cluster, 2)
    const relay = cluster.hosts.find(({ name }) => name === pathOf(...pair)?.relay)
    assert.ok(relay)
    cluster.powerOff(relay)
    cluster.monitor.runUnmeasured(15_000)
    assertPath(cluster, pair, 'relay')
  },
)

testWithEncryptedCluster(
  'traffic does not move to a relay that cannot reach the host either',
  { nodes: 3, publicHostCount: 2 },
  (cluster) => {
    const server = cluster.host(1)
    const hidden = cluster.host(2)
    natSiteFaultInjectors['blocked-port'](cluster, [server])
    cluster.onNote = ({ code }) => cluster.expect(code !== 'path-changed', code)
    cluster.monitor.runUnmeasured(120_000)
    assert.deepEqual(
      [pathOf(hidden, server)?.kind, pathOf(hidden, server)?.state],
      ['wireguard', 'silent'],
    )
  },
)

testWithEncryptedCluster(
  'a detour that falls silent ends, so that the advice is about the direct path',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    const [host, guest] = separate(cluster, 1)
    natSiteFaultInjectors['blocked-port'](cluster, [guest])
    cluster.monitor.runUnmeasured(90_000)
    assert.deepEqual(
      [pathOf(host, guest)?.kind, pathOf(host, guest)?.state],
      ['wireguard', 'silent'],
    )
  },
)

testWithEncryptedCluster(
  'two networks behind one address report their silence if no host relays',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    const server = cluster.host(0)
    const host = cluster.host(1)
    const guest = cluster.host(4)
    crashAndRestart(cluster, server, () =>
      enableEncryption(server, { isRequired: true, isRelay: false }, new Uint8Array(32)),
    )
    cluster.relocate(guest, guests)
    cluster.monitor.runUnmeasured(60_000)
    for (const one of [host, guest])
      assert.ok(problemCodesOf(one)?.includes('encrypted-path-silent'))
  },
)
