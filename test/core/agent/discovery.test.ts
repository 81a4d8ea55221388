import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { DiscoveredHost } from '../../../src/core/vocabulary/event.ts'
import { testNode } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const a = testNode(1)
const b = testNode(2)
const neighbour: DiscoveredHost = { address: '10.0.1.9', port: 7871 }

const receive = (host: TestHost, ...neighbours: readonly DiscoveredHost[]) =>
  host.push({ type: 'neighbours-found', neighbours })

const inSync = (host: TestHost) => host.notes('in-sync').map(({ by }) => by)
const sought = (host: TestHost) =>
  host.effectsOfType('seek').map(({ neighbours }) => neighbours.map(({ address }) => address))

describe('an agent that looks for others on its LAN', () => {
  it('claims alone if nobody is heard within three seconds, and reports no problem', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { isDiscoveryEnabled: true }).start()
    cluster.advance(2_900)
    assert.deepEqual(host.claims, [])
    cluster.advance(1_000)
    assert.deepEqual(inSync(host), ['nobody-heard'])
    assert.deepEqual(host.agent.view().problems, [])
  })

  it('confirms a subnet at once if its key has just been made', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { isDiscoveryEnabled: true, isFounder: true }).start()
    cluster.advance(10)
    assert.deepEqual(host.claims, ['172.16.0.0/22'])
    assert.equal(host.notes('claim-confirmed').length, 1)
  })

  it('dials every agent that it hears at once, and waits no longer than for a seed', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { isDiscoveryEnabled: true }).start()
    cluster.advance(1_000)
    receive(host, neighbour)
    cluster.advance(28_000)
    assert.deepEqual(sought(host), [['10.0.1.9']])
    assert.deepEqual(host.claims, [])
    cluster.advance(2_000)
    assert.deepEqual(inSync(host), ['timeout'])
  })

  it('is not delayed by one whose handshake fails', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { isDiscoveryEnabled: true }).start()
    cluster.settle()
    receive(host, neighbour)
    const report = {
      code: 'handshake-failed',
      subject: '10.0.1.9',
      reason: '',
      active: true,
    } as const
    host.push({ type: 'problem-reported', report: { ...report, heard: true } })
    cluster.advance(4_000)
    assert.deepEqual(host.claims.length, 1)
    const codes = host.agent.view().problems.map(({ code }) => code)
    assert.ok(codes.includes('handshake-failed') && !codes.includes('join-held'), `${codes}`)
  })

  it('joins through the first agent that connects', () => {
    const cluster = new TestCluster()
    const peer = cluster.startHost(b)
    cluster.advance(1_000)
    const host = cluster.addHost(a, { isDiscoveryEnabled: true }).start()
    cluster.settle()
    cluster.connect(host, peer)
    cluster.advance(1_000)
    assert.deepEqual(inSync(host), ['peer'])
    assert.deepEqual(host.claims, ['172.16.4.0/22'])
  })

  it('ignores cluster members, and gives strangers time to join by themselves', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a, { isDiscoveryEnabled: true })
    const peer = cluster.startHost(b)
    cluster.connect(host, peer)
    cluster.advance(15_000)
    const member = { address: b.nextHop.text, port: 7946 }
    const { length } = host.effectsOfType('seek')
    receive(host, member, neighbour)
    cluster.advance(4_900)
    assert.equal(host.effectsOfType('seek').length, length)
    cluster.advance(6_000)
    assert.deepEqual(sought(host).at(-1), ['10.0.1.9'])
    receive(host, member)
    cluster.settle()
    assert.deepEqual(sought(host).at(-1), [], 'who is gone is not dialled from that moment on')
    assert.equal(host.agent.view().discovery?.heard, 1)
  })

  it('that has seeds waits for them as long as usual', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { isDiscoveryEnabled: true, hasSeeds: true }).start()
    cluster.advance(29_000)
    assert.deepEqual(host.claims, [])
    cluster.advance(1_500)
    assert.deepEqual(inSync(host), ['timeout'])
  })
})
