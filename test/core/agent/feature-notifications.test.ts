/** Tests that the base notifies features of its changes, so that they need not poll. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type {
  Base,
  FeatureStateMachineFactory,
} from '../../../src/core/agent/feature-state-machine.ts'
import { parseAddressOrThrow, testNode } from '../fixtures.ts'
import { TestCluster } from './harness.ts'

/** Starts two hosts. The first has a feature that calls `read` at each notification, and remembers the result. */
function startObserving<Value>(read: (base: Base) => Value) {
  const seen: Value[] = []
  const observer: FeatureStateMachineFactory = (_, base) => ({
    view: {},
    handle() {},
    handleRecordChange() {},
    handleTopologyChange() {},
    flush() {},
    handleConditionsChange: () => void seen.push(read(base)),
  })
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), { stateMachines: [observer], hasSeeds: true })
  const peer = cluster.startHost(testNode(2))
  cluster.connectAll()
  cluster.advance(5_000)
  return { cluster, host, peer, seen }
}

test('a feature learns of a new address of the host', () => {
  const address = parseAddressOrThrow('10.9.0.2')
  const { cluster, host, seen } = startObserving(({ kernel }) =>
    kernel.interfaces.hasAddress(address),
  )
  host.kernel.addAddress({ ifindex: 2, address, length: 24 })
  cluster.settle()
  assert.equal(seen.at(-1), true)
})

test('a feature learns that a node has stopped responding', () => {
  const { cluster, peer, seen } = startObserving(({ liveness }) => liveness.outages.size)
  peer.kill()
  cluster.advance(10_000)
  assert.equal(seen.at(-1), 1)
})

test('a feature learns of a purge', () => {
  const { cluster, host, seen } = startObserving(({ kernel }) => kernel.isPurged)
  host.command({ type: 'purge' })
  cluster.settle()
  assert.equal(seen.at(-1), true)
})

test('a feature learns that the lists are in sync after a restart', () => {
  const { cluster, host, seen } = startObserving(({ lists }) => lists.isInSync)
  host.restart()
  cluster.settle()
  assert.equal(seen.at(-1), false)
  cluster.connectAll()
  cluster.advance(5_000)
  assert.equal(seen.at(-1), true)
})
