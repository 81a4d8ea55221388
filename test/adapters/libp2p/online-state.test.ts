/**
 * Tests that the core decides whether a node is online, and what two hosts with one identity learn about each other.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyPairsInIdOrder, startTestNode, testKeyPair } from './test-nodes.ts'

test('a node that looks for its own identity elsewhere finds it, and is noticed there', async (t) => {
  const original = await startTestNode(t, testKeyPair(1))
  const copy = await startTestNode(t, testKeyPair(1))
  const stranger = await startTestNode(t, testKeyPair(2))
  const probe = (addresses: readonly string[]) => copy.transport.probe(copy.id, addresses)
  probe(original.asWantedPeer.addresses)
  assert.deepEqual((await copy.waitForEvent('peer-probed')).answer, { type: 'connected' })
  assert.equal((await original.waitForEvent('self-met')).address.text, '127.0.0.1')
  probe(stranger.asWantedPeer.addresses)
  assert.deepEqual((await copy.waitForEvent('peer-probed', undefined, 2)).answer, {
    type: 'displaced',
  })
  // Others look for the identity even while its node is offline, and must find it.
  original.transport.setOnline(false)
  probe(original.asWantedPeer.addresses)
  assert.deepEqual((await copy.waitForEvent('peer-probed', undefined, 3)).answer, {
    type: 'connected',
  })
})

test('an offline node has no connections until it is online again', async (t) => {
  const [low, high] = keyPairsInIdOrder(2)
  assert.ok(low && high)
  const a = await startTestNode(t, low)
  const b = await startTestNode(t, high)
  a.transport.setWantedPeers([b.asWantedPeer])
  await b.waitForConnect(a)
  b.transport.setOnline(false)
  await a.waitForDisconnect(b)
  // Nodes that dial it meanwhile are turned away.
  const before = b.eventsOfType('peer-connected').length
  a.transport.probe(b.id, b.asWantedPeer.addresses)
  await a.waitForEvent('peer-probed')
  assert.equal(b.eventsOfType('peer-connected').length, before)
  b.transport.setOnline(true)
  await b.waitForConnect(a, 2)
})
