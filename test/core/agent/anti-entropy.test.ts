/** Tests what agents send to each other to compare their records, and when they stop. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const [a, b, c] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]

const sent = (hosts: readonly TestHost[]) =>
  hosts.reduce((sum, host) => sum + host.effectsOfType('send').length, 0)

/** Connects two hosts, and a third one that only the second sees. */
function chain(): { cluster: TestCluster; hosts: [TestHost, TestHost, TestHost] } {
  const cluster = new TestCluster()
  const first = cluster.startHost(a)
  cluster.advance(1_000)
  const second = cluster.startHost(b, { hasSeeds: true })
  cluster.connect(first, second)
  cluster.advance(3_000)
  const third = cluster.startHost(c, { hasSeeds: true })
  cluster.connect(second, third)
  cluster.advance(10_000)
  return { cluster, hosts: [first, second, third] }
}

describe('agents that compare', () => {
  it('agree without any gossip, over any number of hops', () => {
    const { hosts } = chain()
    const roots = hosts.map(({ agent }) => agent.view().root)
    assert.equal(new Set(roots).size, 1)
    for (const { agent } of hosts) assert.ok(agent.view().convergence.converged)
  })

  it('send little once they agree: a question and an answer now and then', () => {
    const { cluster, hosts } = chain()
    const before = sent(hosts)
    cluster.advance(60_000)
    // Each host asks one neighbour about every five seconds.
    assert.ok(sent(hosts) - before <= 2 * 3 * 17, `${sent(hosts) - before} messages`)
  })

  it('put that off while they are starved', () => {
    const cluster = new TestCluster()
    const timing = { antiEntropyMs: 600_000 }
    const hosts = [
      cluster.startHost(a, { timing }),
      cluster.startHost(b, { timing, hasSeeds: true }),
    ] as const
    cluster.connect(...hosts)
    cluster.advance(10_000)
    hosts[0].command({ type: 'announce', prefix: parsePrefixOrThrow('10.1.0.0/16') })
    const before = sent(hosts)
    for (let second = 0; second < 10; second += 1) {
      for (const host of hosts) host.push({ type: 'starved' })
      cluster.advance(1_000)
    }
    assert.equal(sent(hosts), before)
    // The rest is as long as the overload.
    cluster.advance(7_000)
    assert.equal(sent(hosts), before)
    cluster.advance(5_000)
    assert.ok(sent(hosts) > before)
    for (const { agent } of hosts) assert.ok(agent.view().convergence.converged)
  })

  it('know within three seconds that all peers agree, even if each is connected to few', () => {
    const cluster = new TestCluster()
    const hosts = nodesInIdOrder(40).map((node) => cluster.addHost(node, { hasSeeds: true }))
    for (const host of hosts) host.start()
    cluster.advance(100)
    for (const [index, host] of hosts.entries()) {
      for (const step of [1, 2, 7]) {
        const peer = hosts[(index + step) % hosts.length]
        if (peer) cluster.connect(host, peer)
      }
    }
    cluster.advance(20_000)
    // One change reaches everybody, and makes outdated what all peers sent before.
    hosts[0]?.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    cluster.advance(3_000)
    assert.equal(new Set(hosts.map(({ agent }) => agent.view().root)).size, 1)
    for (const { agent, node } of hosts) {
      assert.ok(agent.view().convergence.digestsEqual, `${node.id} knows that its peers agree`)
    }
    const before = sent(hosts)
    cluster.advance(60_000)
    for (const { agent } of hosts) assert.ok(agent.view().convergence.digestsEqual)
    assert.ok(sent(hosts) - before <= 2 * 40 * 17, 'and nobody asks more for it')
  })

  it("compare when a peer's digest differs, even without any news", () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    const peer = cluster.startHost(b, { hasSeeds: true })
    cluster.connect(host, peer)
    cluster.advance(10_000)
    const probes = () =>
      host.effectsOfType('send').filter(({ message }) => message.type === 'probe').length
    const before = probes()
    host.push({ type: 'digest-received', peer: b.id, root: '0123456789abcdef' })
    host.processPendingEvents()
    assert.equal(host.agent.view().convergence.digestsEqual, false)
    assert.equal(probes(), before, 'not while word may be under way')
    cluster.advance(3_000)
    assert.ok(probes() > before)
    assert.equal(host.agent.view().convergence.digestsEqual, true)
  })

  it('forward news from comparisons faster than they compare by themselves', () => {
    const { cluster, hosts } = chain()
    const [first, second, third] = hosts
    const far = testNode(800)
    const entry = far.signer(makeRecord(far, { claims: [makeClaim('172.20.0.0/22')] }))
    const carried = [{ entry, remainMs: Number.POSITIVE_INFINITY }]
    const message = { type: 'delta', carried, want: [], last: true } as const
    first.push({ type: 'sync-received', peer: testNode(801).id, message })
    cluster.advance(1_500)
    for (const host of [first, second, third]) {
      assert.ok(host.agent.view().nodes.some(({ record }) => record.origin === far.id))
    }
  })

  it('that cannot agree continue to compare, but with pauses', () => {
    const { cluster, hosts } = chain()
    const [first] = hosts
    // The first host has no room for the others.
    first.restart({ limits: { nodes: 1 } })
    cluster.connect(first, hosts[1])
    cluster.advance(20_000)
    const before = sent(hosts)
    cluster.advance(60_000)
    assert.notEqual(first.agent.view().root, hosts[1].agent.view().root)
    assert.ok(sent(hosts) - before <= 6 * 3 * 17, `${sent(hosts) - before} messages`)
  })

  it('pass an eviction to its victim, which answers nodes that are not connected to it', () => {
    const { cluster, hosts } = chain()
    const [first, second, third] = hosts
    const routes = first.routes
    // The first host evicts a node that it does not see. The second one sees it and refuses.
    first.command({ type: 'evict', node: c.name })
    cluster.advance(5_000)
    assert.deepEqual(
      third.notes('refuted').map(({ what }) => what),
      ['eviction'],
    )
    cluster.advance(120_000)
    assert.deepEqual(first.routes, routes)
    assert.deepEqual(first.notes('node-evicted'), [])
    // The refusal is logged once, and shown until the node answers it.
    assert.equal(second.notes('eviction-refused').length, 1)
    for (const host of hosts) {
      assert.equal(host.agent.view().root, first.agent.view().root)
      assert.deepEqual(host.agent.view().problems, [])
    }
    assert.equal(third.claims.length, 1)
  })

  it('reject invalid entries, which is a problem while the sender is connected', () => {
    const { cluster, hosts } = chain()
    const [first] = hosts
    const node = testNode(800)
    const bad: SignedEntry = node.signer(makeRecord(node, { claims: [makeClaim('172.20.0.0/24')] }))
    first.push({ type: 'peer-connected', peer: node.id, address: 'x' })
    for (let times = 0; times < 3; times += 1) first.receiveGossip(bad, node.id)
    cluster.settle()
    assert.deepEqual(
      first
        .effectsOfType('verdict')
        .slice(-3)
        .map(({ verdict }) => verdict),
      ['reject', 'reject', 'reject'],
    )
    assert.equal(first.notes('entry-rejected').length, 1)
    assert.ok(first.agent.view().problems.some(({ code }) => code === 'entry-rejected'))
    first.push({ type: 'peer-disconnected', peer: node.id })
    cluster.settle()
    assert.deepEqual(first.agent.view().problems, [])
  })
})

describe('the verdict on gossip', () => {
  it('accepts news, and ignores old entries and its own', () => {
    const { cluster, hosts } = chain()
    const [first] = hosts
    const node = testNode(800)
    const at = (seqno: number) =>
      node.signer(makeRecord(node, { version: { incarnation: 1, seqno } }))
    const own = first.stored.own.entry
    assert.ok(own)
    first.receive(at(2), at(2), at(1), at(3), own)
    first.receive(
      node.signer(makeTombstone(makeRecord(node, { version: { incarnation: 1, seqno: 3 } }))),
    )
    cluster.settle()
    assert.deepEqual(
      first
        .effectsOfType('verdict')
        .slice(-6)
        .map(({ verdict }) => verdict),
      ['accept', 'ignore', 'ignore', 'accept', 'ignore', 'accept'],
    )
  })
})

it('a new peer is asked again each second, however long an earlier one has not answered', () => {
  const [self, mute, late] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]
  const cluster = new TestCluster()
  const host = cluster.startHost(self, { timing: { antiEntropyMs: 600_000 } })
  cluster.advance(3_000)
  host.push({ type: 'peer-connected', peer: mute.id, address: mute.nextHop.text })
  cluster.advance(30_000)
  host.push({ type: 'peer-disconnected', peer: mute.id })
  cluster.advance(10_000)
  host.push({ type: 'peer-connected', peer: late.id, address: late.nextHop.text })
  cluster.advance(2_100)
  const probes = host
    .effectsOfType('send')
    .filter(({ peer, message }) => peer === late.id && message.type === 'probe')
  assert.equal(probes.length, 3)
})
