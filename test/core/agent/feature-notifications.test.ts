/** Tests that the base notifies features of its changes, so that they need not poll. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Base, FeaturePartFactory } from '../../../src/core/feature-part.ts'
import { addressOf, testNode } from '../fixtures.ts'
import { TestCluster } from './harness.ts'

/** Starts two hosts. The first has a feature that calls `read` at each notification, and remembers the result. */
function startObserving<Value>(read: (base: Base) => Value) {
  const seen: Value[] = []
  const observer: FeaturePartFactory = (_, base) => ({
    view: {},
    handle() {},
    changed() {},
    touched() {},
    flush() {},
    conditionsChanged: () => void seen.push(read(base)),
  })
  const cluster = new TestCluster()
  const host = cluster.running(testNode(1), { parts: [observer], seeded: true })
  const peer = cluster.running(testNode(2))
  cluster.connectAll()
  cluster.pass(5_000)
  return { cluster, host, peer, seen }
}

test('a feature learns of a new address of the host', () => {
  const address = addressOf('10.9.0.2')
  const { cluster, host, seen } = startObserving(({ kernel }) => kernel.interfaces.has(address))
  host.kernel.addAddress({ ifindex: 2, address, length: 24 })
  cluster.settle()
  assert.equal(seen.at(-1), true)
})

test('a feature learns that a node has stopped responding', () => {
  const { cluster, peer, seen } = startObserving(({ liveness }) => liveness.missed.size)
  peer.end()
  cluster.pass(10_000)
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
  cluster.pass(5_000)
  assert.equal(seen.at(-1), true)
})
