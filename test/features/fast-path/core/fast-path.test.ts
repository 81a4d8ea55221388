/** Tests what the flowtable covers, and when it is written anew. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { address } from '../../../../src/core/ip/address.ts'
import { containsAddress } from '../../../../src/core/ip/prefix.ts'
import {
  deriveWireguardKey,
  verifyWireguardKeyOwnership,
} from '../../../../src/wire/wireguard-key.ts'
import { makeLeaseRequest } from '../../../core/addresses/allocator-fixture.ts'
import { makeClaim, makeRecord, parsePrefixOrThrow, testNode } from '../../../core/fixtures.ts'
import { FastPathHost } from './host.ts'

function startSettledHost(): FastPathHost {
  const fast = new FastPathHost()
  fast.ports = ['veth1']
  fast.addPeers(1)
  fast.advance(30_000)
  return fast
}

test("it has the uplink and the containers' ports, but not the bridge or a name that no rule can hold", () => {
  const fast = new FastPathHost()
  fast.ports = ['veth1', 've"th', 'veth2']
  fast.addPeers(1)
  assert.deepEqual(fast.devices, ['eth0', 'veth1', 'veth2'])
  assert.deepEqual(fast.host.desiredStates('fastPath' as never), [])
})

test("it covers other nodes' subnets as ranges, without announced prefixes and the host's own networks", () => {
  const fast = new FastPathHost()
  fast.advance(5_000)
  const subnets = ['172.16.4.0/22', '172.16.8.0/22', '172.16.16.0/22']
  for (const [at, subnet] of subnets.entries()) {
    const node = testNode(at + 2)
    const extras = [parsePrefixOrThrow(`192.168.${at}.0/24`)]
    fast.host.receive(node.signer(makeRecord(node, { claims: [makeClaim(subnet)], extras })))
  }
  fast.advance(1_500)
  assert.deepEqual(fast.elementsOf('own4'), ['172.16.0.0-172.16.3.255'])
  assert.deepEqual(fast.elementsOf('remote4'), [
    '172.16.4.0-172.16.11.255',
    '172.16.16.0-172.16.19.255',
  ])
  fast.host.kernel.putRoute({
    prefix: parsePrefixOrThrow('172.16.17.0/24'),
    metric: 0,
    owned: false,
    target: { type: 'other', ifindex: fast.host.kernel.linkIndex('eth0'), text: 'dev eth0' },
  })
  fast.advance(1_500)
  assert.deepEqual(fast.elementsOf('remote4')?.slice(1), [
    '172.16.16.0-172.16.16.255',
    '172.16.18.0-172.16.19.255',
  ])
})

test('a host that encrypts offloads nothing on its uplink', () => {
  const { publicKeyWithProof } = deriveWireguardKey(new Uint8Array(32).fill(1), testNode(1).id)
  const advertised = { port: 7873, isRequired: false, isRelay: false, ...publicKeyWithProof }
  const fast = new FastPathHost({
    encryption: { advertised, isKeyProven: verifyWireguardKeyOwnership },
    wireguardDevice: 'starling-w',
  })
  fast.addPeers(1)
  assert.match(fast.host.routes.join(), / via /)
  assert.doesNotMatch(JSON.stringify(fast.flowtable ?? assert.fail('no flowtable')), /eth0/)
})

test('without a change, it is replaced every 30 s, and more often after the start', () => {
  assert.ok(new FastPathHost().countWritesWithin(10_000) >= 4)
  assert.equal(startSettledHost().countWritesWithin(120_000), 4)
})

test('a released address or a new MTU replaces it within a second', () => {
  const fast = startSettledHost()
  const request = makeLeaseRequest('web', {})
  fast.host.command({ type: 'allocate', request })
  assert.equal(fast.countWritesWithin(1_500), 1)
  fast.host.command({ type: 'release', attachment: request.attachment, address: undefined })
  assert.equal(fast.countWritesWithin(1_000), 1)
  fast.host.kernel.setMtu('eth0', 1_400)
  assert.equal(fast.countWritesWithin(1_100), 1)
})

test("a change of the host's rules replaces it within a second, also right after the last time", () => {
  const fast = startSettledHost()
  fast.advance(5_000)
  for (const withinMs of [300, 1_000]) {
    fast.host.push({ type: 'host-rules-changed' })
    assert.equal(fast.countWritesWithin(withinMs), 1)
  }
  assert.equal(fast.countWritesWithin(5_000), 0)
})

test('a storm of changes replaces it once a second, and never while a container is starting', () => {
  const fast = startSettledHost()
  const allocate = (id: string) =>
    fast.host.command({ type: 'allocate', request: makeLeaseRequest(id, {}) })
  fast.advance(1_000)
  allocate('first')
  assert.equal(fast.countWritesWithin(100), 0)
  let writes = 0
  for (let count = 0; count < 100; count += 1) {
    allocate(`c${count}`)
    writes += fast.countWritesWithin(100)
  }
  assert.equal(writes, 10)
})

test('a failure is logged once and shown, is no problem, and is retried less and less often', () => {
  const fast = new FastPathHost()
  const error = 'Linux 6.1 lacks the module nft_flow_offload'
  fast.outcome = { error }
  assert.equal(fast.countWritesWithin(100_000), 7)
  const { fastPath, problems, convergence } = fast.host.agent.view()
  assert.deepEqual([fastPath?.obstacle, problems, convergence.converged], [error, [], true])
  assert.equal(fast.host.notes('fast-path-unavailable').length, 1)
  fast.outcome = 'written'
  fast.advance(60_000)
  assert.equal(fast.host.agent.view().fastPath?.obstacle, undefined)
})

test('a write that has lost a device is repeated after a second, without a warning', () => {
  const fast = new FastPathHost()
  fast.outcome = { error: undefined }
  assert.equal(fast.countWritesWithin(5_000), 5)
  assert.deepEqual(fast.host.notes('fast-path-unavailable'), [])
})

test('purge removes it, and resync brings it back', () => {
  const fast = startSettledHost()
  fast.host.command({ type: 'purge' })
  fast.advance(1_100)
  assert.equal(fast.flowtable, undefined)
  fast.host.command({ type: 'resync' })
  fast.advance(2_100)
  assert.deepEqual(fast.devices, ['eth0', 'veth1'])
})

test('the path to a host with offloaded connections is checked as one with traffic', () => {
  const fast = new FastPathHost()
  const [peer] = fast.addPeers(11)
  const subnet = parsePrefixOrThrow(peer?.claims[0] ?? '')
  const countChecksInAMinute = (): number => {
    const from = fast.host.effects.length
    fast.advance(60_000)
    const probes = fast.host.effects.slice(from).filter((each) => each.type === 'send-probes')
    return new Set(probes.filter(({ to }) => containsAddress(subnet, to)).map(({ test }) => test))
      .size
  }
  assert.ok(countChecksInAMinute() <= 2)
  fast.busy = [address(4, subnet.first)]
  assert.ok(countChecksInAMinute() >= 7)
})
