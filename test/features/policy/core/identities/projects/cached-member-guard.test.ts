/** Restarts an agent with an older cache than its rules, after an address has passed to another project. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseAddressOrThrow } from '../../../../../core/fixtures.ts'
import { fakeBridgeAndPortsEvent } from '../../../fake-bridge.ts'
import {
  hostOptionsWithPolicyFeature,
  isConnectionAllowed,
  runContainer,
  startHostPair,
  stopContainer,
} from '../../hosts.ts'

/** `host` has shop's database, and has cached that two addresses of `other` belong to shop. One has passed to blog. */
function passAddressToBlog() {
  const [cluster, host, other] = startHostPair()
  runContainer([cluster, host], 'db.shop')
  const [staying = '', passed = ''] = ['api.shop', 'web.shop'].map((name) =>
    runContainer([cluster, other], name),
  )
  cluster.advance(70_000)
  stopContainer(other, 'web.shop')
  cluster.advance(100)
  const addresses = [parseAddressOrThrow(passed)]
  assert.equal(runContainer([cluster, other], 'web.blog', { addresses }), passed)
  cluster.advance(5_000)
  const admitted = () => [staying, passed].map((from) => isConnectionAllowed(host, 'db.shop', from))
  assert.deepEqual(admitted(), [true, false])
  const restart = (each: typeof host) =>
    each
      .restart({ ...hostOptionsWithPolicyFeature, hasSeeds: true })
      .push(fakeBridgeAndPortsEvent())
  return { cluster, host, other, admitted, restart }
}

test('after a crash, the cache admits only what the rules admitted', () => {
  const { cluster, host, other, admitted, restart } = passAddressToBlog()
  other.kill()
  restart(host)
  cluster.advance(120_000)
  assert.deepEqual(admitted(), [true, false])
})

test('after a reboot, the cache admits nobody until a peer has answered', () => {
  const { cluster, host, other, admitted, restart } = passAddressToBlog()
  host.kernel.reboot()
  restart(host)
  cluster.advance(120_000)
  assert.deepEqual(admitted(), [false, false])
  cluster.connect(host, other)
  cluster.advance(1_000)
  assert.deepEqual(admitted(), [true, false])
})

test('a container that has started while the agent was down is admitted at once', () => {
  const { cluster, host, other, restart } = passAddressToBlog()
  cluster.disconnect(host, other)
  const added = runContainer([cluster, other], 'job.shop')
  cluster.advance(1_000)
  restart(host)
  cluster.connectAll()
  cluster.advance(500)
  assert.ok(isConnectionAllowed(host, 'db.shop', added))
})
