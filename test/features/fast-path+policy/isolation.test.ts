/** Tests that the flowtable follows the rules of isolation. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testNode } from '../../core/fixtures.ts'
import { FastPathHost } from '../fast-path/core/host.ts'
import {
  hostOptionsWithPolicyFeature,
  isConnectionAllowed,
  makeRecordWithProjectMembers,
  runContainer,
} from '../policy/core/hosts.ts'
import { fakeBridgeAndPortsEvent } from '../policy/fake-bridge.ts'

/** `macs` has the MAC address behind each port, by the port's name. */
function attachPorts(fast: FastPathHost, macs: Readonly<Record<string, string>>): void {
  const ports = Object.entries(macs).map(([name, mac]) => ({
    name,
    mac,
    isVeth: true,
    siblings: [],
  }))
  fast.ports = Object.keys(macs)
  fast.host.push(fakeBridgeAndPortsEvent({ ports }))
}

function startHostWithContainer(): FastPathHost {
  const fast = new FastPathHost(hostOptionsWithPolicyFeature)
  attachPorts(fast, {})
  fast.advance(40_000)
  runContainer([fast.cluster, fast.host], 'web.shop', { mac: '02:00:00:00:00:01' })
  attachPorts(fast, { veth1: '02:00:00:00:00:01', unleased: '02:00:00:00:00:02' })
  fast.advance(3_000)
  return fast
}

test('a port that the rules do not hold to a container stays out', () => {
  assert.deepEqual(startHostWithContainer().devices, ['veth1'])
})

test('there is no flowtable while the rules are not known to be in the kernel', () => {
  const fast = startHostWithContainer()
  fast.host.firewallResults = { policy: { error: 'nft has failed' } }
  fast.host.command({ type: 'resync' })
  fast.advance(1_100)
  assert.equal(fast.flowtable, undefined)
  assert.equal(fast.host.agent.view().fastPath?.obstacle, 'isolation is not in effect yet')
  fast.host.firewallResults = {}
  fast.advance(5_000)
  assert.deepEqual(fast.devices, ['veth1'])
})

test("a change of another host's members replaces it within a second", () => {
  const fast = startHostWithContainer()
  const publish = (members: string, seqno: number) =>
    fast.host.receive(makeRecordWithProjectMembers(testNode(2), '172.16.4.0/22', members, seqno))
  publish('172.16.4.2 @shop', 1)
  fast.advance(3_000)
  const before = fast.flowtable
  assert.equal(isConnectionAllowed(fast.host, 'web.shop', '172.16.4.2'), true)
  publish('', 2)
  assert.equal(fast.countWritesWithin(1_000), 1)
  assert.equal(isConnectionAllowed(fast.host, 'web.shop', '172.16.4.2'), false)
  assert.deepEqual(fast.flowtable, before)
})

test('an idle host seldom looks at its ports', () => {
  const fast = startHostWithContainer()
  const countReads = () => fast.host.featureEffects('read-flowtable-ports').length
  const before = countReads()
  fast.advance(60_000)
  assert.ok(countReads() - before < 30, `${countReads() - before} times in a minute`)
})
