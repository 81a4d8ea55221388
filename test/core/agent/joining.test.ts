/** Tests what an agent may do before it knows enough, and how it resumes after its process ended. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { buildReplyToEntryRequest } from '../../../src/core/gossip/anti-entropy-messages.ts'
import type { KernelRoute } from '../../../src/core/kernel/route.ts'
import { digestBucketOf } from '../../../src/core/records/digest.ts'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import { RecordMap } from '../../../src/core/records/record-map.ts'
import type { StoredState } from '../../../src/core/vocabulary/effect.ts'
import { syncLimits, type VersionStamp } from '../../../src/core/vocabulary/sync-message.ts'
import {
  makeClaim,
  makeRecord,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const [a, b, c] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]
const other = testNode(400)

const ownedRoute = (prefix: string, nextHop: string): KernelRoute => ({
  prefix: parsePrefixOrThrow(prefix),
  metric: 0,
  target: { type: 'via', nextHop: parseAddressOrThrow(nextHop), ifindex: 2 },
  owned: true,
})

const knowing = (...entries: readonly SignedEntry[]): StoredState => ({
  own: { entry: undefined, incarnation: 0, announced: [], gateways: [] },
  known: entries.map((entry) => ({ entry, remainMs: never })),
  leases: { leases: [], resting: [] },
})

const subnetOf = (node: NodeFixture, index: number): SignedEntry =>
  node.signer(makeRecord(node, { claims: [makeClaim(`172.16.${index * 4}.0/22`)] }))

describe('an agent that has not joined', () => {
  it('neither claims nor publishes, and removes nothing that an earlier run left', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a, { hasSeeds: true })
    host.kernel.putRoute(ownedRoute('172.16.200.0/22', '10.0.1.200'))
    host.start()
    testCluster.advance(29_999)
    assert.deepEqual(host.claims, [])
    assert.deepEqual(host.effectsOfType('publish'), [])
    assert.deepEqual(host.routes, ['172.16.200.0/22 via 10.0.1.200'])
    assert.equal(host.agent.view().phase, 'joining')
  })

  it('adds the routes that it knows', () => {
    const testCluster = new TestCluster()
    const host = testCluster
      .addHost(a, { hasSeeds: true, snapshot: knowing(subnetOf(other, 5)) })
      .start()
    testCluster.settle()
    assert.deepEqual(host.routes, [`172.16.20.0/22 via ${other.nextHop.text}`])
  })

  it('claims alone after the join timeout, warns about it, and prunes', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a, { hasSeeds: true })
    host.kernel.putRoute(ownedRoute('172.16.200.0/22', '10.0.1.200'))
    host.start()
    testCluster.advance(30_000)
    assert.deepEqual(host.claims, ['(172.16.0.0/22)'])
    assert.deepEqual(
      host.notes('joined-alone').map(({ waitedMs }) => waitedMs),
      [30_000],
    )
    assert.deepEqual(
      host.notes('pruned').map(({ routes }) => routes),
      [1],
    )
    assert.deepEqual(host.routes, [])
    assert.ok(host.agent.view().problems.some(({ code }) => code === 'joined-alone'))
    const late = testCluster.startHost(b)
    testCluster.connect(host, late)
    testCluster.settle()
    assert.ok(host.agent.view().problems.every(({ code }) => code !== 'joined-alone'))
  })

  it('lets a peer that connects at the last moment finish, and is not alone with it', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(a, { hasSeeds: true })
    testCluster.advance(29_990)
    host.push({ type: 'peer-connected', peer: b.id, address: b.nextHop.text })
    testCluster.advance(5_000)
    assert.deepEqual(host.claims, [])
    testCluster.advance(30_000)
    assert.deepEqual([host.claims, host.problems('joined-alone')], [['172.16.0.0/22'], []])
  })

  it('does not report the removal of routes that it hears of at that moment', () => {
    const testCluster = new TestCluster()
    const member = testCluster.startHost(b)
    testCluster.advance(2_000)
    const host = testCluster.addHost(a, { hasSeeds: true })
    host.kernel.putRoute(ownedRoute('172.16.0.0/22', b.nextHop.text))
    testCluster.connect(host.start(), member)
    testCluster.advance(2_000)
    assert.deepEqual(host.notes('pruned'), [])
    assert.deepEqual(host.routes, [`172.16.0.0/22 via ${b.nextHop.text}`])
  })

  it('does not claim while a seed answers without finishing its handshake, and says so', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a, { hasSeeds: true }).start()
    const report = { code: 'handshake-failed', subject: 'seed', reason: 'no answer' } as const
    host.push({ type: 'problem-reported', report: { ...report, active: true } })
    testCluster.advance(300_000)
    assert.deepEqual(host.claims, [])
    assert.deepEqual(
      host.notes('join-held').map(({ seeds }) => seeds),
      [['seed']],
    )
    assert.ok(host.agent.view().problems.some(({ code }) => code === 'join-held'))
    host.push({ type: 'problem-reported', report: { ...report, active: false } })
    testCluster.advance(30_000)
    assert.deepEqual(host.claims, ['(172.16.0.0/22)'])
    assert.ok(host.agent.view().problems.every(({ code }) => code !== 'join-held'))
  })

  it('whose seeds are all itself waits for nobody', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a, { hasSeeds: true }).start().push({ type: 'seeds-are-self' })
    testCluster.settle()
    assert.deepEqual(host.claims, ['(172.16.0.0/22)'])
    assert.deepEqual(
      host.notes('in-sync').map(({ by }) => by),
      ['seeds-are-self'],
    )
  })

  it('whose seeds are all itself waits for the nodes that it remembers', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a, { hasSeeds: true, snapshot: knowing(subnetOf(other, 5)) })
    host.kernel.putRoute(ownedRoute('172.16.200.0/22', '10.0.1.200'))
    host.start().push({ type: 'seeds-are-self' })
    testCluster.settle()
    assert.equal(host.agent.view().phase, 'joining')
    assert.ok(host.routes.includes('172.16.200.0/22 via 10.0.1.200'))
  })

  it('waits for its kernel before it claims', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a)
    host.isKernelStalled = true
    host.start()
    testCluster.advance(60_000)
    assert.deepEqual([host.claims, host.effectsOfType('publish')], [[], []])
    host.isKernelStalled = false
    testCluster.settle()
    assert.deepEqual(host.claims, ['(172.16.0.0/22)'])
  })

  it('prunes with its first answer exactly the routes that nobody announces', () => {
    const testCluster = new TestCluster()
    const peer = testCluster.startHost(b)
    testCluster.advance(1_000)
    const host = testCluster.addHost(a, { hasSeeds: true })
    host.kernel.putRoute(ownedRoute('172.16.200.0/22', '10.0.1.200'))
    host.kernel.putRoute(ownedRoute('172.16.0.0/22', b.nextHop.text))
    host.start()
    testCluster.settle()
    assert.equal(host.routeChanges.length, 0)
    testCluster.connect(host, peer)
    testCluster.settle()
    assert.deepEqual(
      host.notes('in-sync').map(({ by }) => by),
      ['peer'],
    )
    assert.deepEqual(
      host.routeChanges.map(({ type, key }) => [type, key.prefix.text]),
      [['remove', '172.16.200.0/22']],
    )
    assert.deepEqual(host.routes, [`172.16.0.0/22 via ${b.nextHop.text}`])
  })

  it('is in sync with any node that compared with it, whichever of them began', () => {
    for (const [joiner, member] of [
      [a, b],
      [b, a],
    ] as const) {
      const testCluster = new TestCluster()
      const peer = testCluster.startHost(member)
      const host = testCluster.addHost(joiner, { hasSeeds: true }).start()
      testCluster.settle()
      testCluster.connect(host, peer)
      testCluster.settle()
      assert.equal(host.agent.view().phase, 'in-sync')
      assert.equal(host.agent.view().nodes.length, 2)
    }
  })

  it('is in sync after an answer that all is equal, even if news arrived since its question', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a, { hasSeeds: true }).start()
    host.push({ type: 'peer-connected', peer: b.id, address: 'x' })
    testCluster.settle()
    const asked = host.effectsOfType('send').find(({ message }) => message.type === 'probe')
    assert.ok(asked?.message.type === 'probe')
    host.receive(subnetOf(other, 5))
    const { root } = asked.message
    host.push({ type: 'sync-received', peer: b.id, message: { type: 'match', root } })
    testCluster.settle()
    assert.equal(host.agent.view().phase, 'in-sync')
  })

  it('is not in sync after a part of an answer', () => {
    const testCluster = new TestCluster()
    const host = testCluster.addHost(a, { hasSeeds: true }).start()
    const member = new RecordMap(60_000)
    for (const index of [1, 2]) {
      member.merge({ entry: subnetOf(testNode(300 + index), index), remainMs: never }, 0)
    }
    const [first, second] = everyBucket.flatMap((bucket) => member.versionStampsIn(bucket)) as [
      VersionStamp,
      VersionStamp,
    ]
    const summaryOf = (stamp: VersionStamp, last: boolean) => ({
      type: 'sync-received' as const,
      peer: b.id,
      message: {
        type: 'summary' as const,
        buckets: [digestBucketOf(stamp.id)],
        stamps: [stamp],
        last,
      },
    })
    /** The member's answers to each request that it has received. */
    const answers = () =>
      host
        .effectsOfType('send')
        .splice(0)
        .flatMap(({ message }) =>
          message.type === 'delta' && message.want.length > 0 ? [message] : [],
        )
        .map(({ want, last }) => buildReplyToEntryRequest(member, { want, last }, 0))
    host.push(summaryOf(first, false))
    testCluster.settle()
    const [early = []] = answers()
    for (const message of early) host.push({ type: 'sync-received', peer: b.id, message })
    testCluster.settle()
    assert.equal(host.agent.view().phase, 'joining', 'one of two parts was answered')
    host.push(summaryOf(second, true))
    testCluster.settle()
    assert.equal(host.agent.view().phase, 'joining', 'the second part was asked for')
    for (const message of answers()[1] ?? []) {
      host.push({ type: 'sync-received', peer: b.id, message })
    }
    testCluster.settle()
    assert.equal(host.agent.view().phase, 'in-sync')
    assert.equal(host.agent.view().nodes.length, 3)
  })

  it('is not in sync after a part without news, while others are under way', () => {
    const testCluster = new TestCluster()
    const host = testCluster
      .addHost(a, { hasSeeds: true, snapshot: knowing(subnetOf(other, 1)) })
      .start()
    testCluster.settle()
    const stamps = [{ id: testNode(301).id, version: [1, 1] as const, hash: '00' }]
    const peer = b.id
    host.push({
      type: 'sync-received',
      peer,
      message: { type: 'summary', buckets: [], stamps, last: false },
    })
    host.push({
      type: 'sync-received',
      peer,
      message: { type: 'summary', buckets: [], stamps: [], last: true },
    })
    testCluster.settle()
    assert.equal(host.agent.view().phase, 'joining')
  })

  it('is not in sync after the farewell of a node that leaves', () => {
    const testCluster = new TestCluster()
    const leaving = testCluster.startHost(b)
    const witness = testCluster.startHost(c)
    testCluster.connectAll()
    testCluster.advance(1_000)
    leaving.command({ type: 'leave' })
    testCluster.settle()
    const farewell = leaving.effectsOfType('send').at(-1)?.message
    assert.equal(farewell?.type, 'delta')
    assert.ok(witness.agent.view().tombstones === 1)
    const host = testCluster.addHost(a, { hasSeeds: true }).start()
    host.push({ type: 'sync-received', peer: b.id, message: farewell })
    testCluster.settle()
    assert.equal(host.agent.view().phase, 'joining')
  })
})

const never = Number.POSITIVE_INFINITY
const everyBucket = Array.from({ length: syncLimits.buckets }, (_, index) => index)

describe('an agent that was killed and restarted', () => {
  function cluster(): { cluster: TestCluster; host: TestHost; peer: TestHost } {
    const testCluster = new TestCluster()
    const peer = testCluster.startHost(b)
    testCluster.advance(1_000)
    const host = testCluster.addHost(a, { hasSeeds: true }).start()
    testCluster.connectAll()
    testCluster.advance(5_000)
    assert.deepEqual(host.claims, ['172.16.4.0/22'])
    return { cluster: testCluster, host, peer }
  }

  it('keeps its subnet, its gateway and its routes without a single write', () => {
    const { cluster: table, host, peer } = cluster()
    const before = host.routeChanges.length
    const beforeThere = peer.routeChanges.length
    host.restart()
    table.advance(500)
    assert.equal(host.agent.view().phase, 'joining')
    assert.deepEqual(
      host.agent.view().own.claims.map(({ prefix }) => prefix.text),
      ['172.16.4.0/22'],
    )
    table.connectAll()
    table.advance(5_000)
    assert.deepEqual(host.claims, ['172.16.4.0/22'])
    assert.equal(host.routeChanges.length, before)
    assert.equal(peer.routeChanges.length, beforeThere)
    assert.equal(host.notes('claim-tentative').length, 1)
  })

  it('publishes with a higher incarnation, once it knows what happened meanwhile', () => {
    const { cluster: table, host, peer } = cluster()
    const incarnation = host.agent.view().incarnation
    const published = host.effectsOfType('publish').length
    host.restart()
    table.advance(500)
    assert.equal(host.effectsOfType('publish').length, published)
    table.connectAll()
    table.advance(1_000)
    const restarted = host.agent.view().incarnation
    assert.ok(restarted > incarnation)
    const seen = peer.agent.view().nodes.find(({ record }) => record.origin === a.id)?.record
    assert.equal(seen?.version.incarnation, restarted)
    assert.equal(host.notes('refuted').length, 0)
  })

  it('keeps its subnet even if it is alone', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(a)
    testCluster.advance(1_000)
    const [claim] = host.agent.view().own.claims
    host.restart()
    testCluster.advance(1_000)
    assert.deepEqual(host.agent.view().own.claims, [claim])
  })

  it('answers a later record of its own that its store has lost', () => {
    const { cluster: table, host } = cluster()
    const old = host.stored
    host.restart()
    table.connectAll()
    table.advance(1_000)
    host.restart()
    host.stored = old
    host.restart()
    table.connectAll()
    table.advance(3_000)
    assert.deepEqual(
      host.notes('refuted').map(({ what }) => what),
      ['older-self'],
    )
    assert.deepEqual(host.notes('duplicate-identity'), [])
    assert.deepEqual(host.claims, ['172.16.4.0/22'])
    assert.equal(host.exitCode, undefined)
  })

  it('gives up its subnet if it was evicted and another node claimed it meanwhile', () => {
    const { cluster: table, host, peer } = cluster()
    table.cutLink(host, peer)
    table.advance(60_000)
    const id = peer.command({ type: 'evict', node: a.name })
    table.settle()
    assert.equal(peer.replies.get(id)?.ok, true)
    table.advance(11_000)
    const newcomer = table.startHost(c, { hasSeeds: true })
    table.connect(newcomer, peer)
    table.advance(3_000)
    assert.deepEqual(newcomer.claims, ['172.16.4.0/22'])
    host.restart()
    table.connectAll()
    table.advance(3_000)
    assert.deepEqual(host.claims, ['172.16.8.0/22'])
    assert.deepEqual(newcomer.claims, ['172.16.4.0/22'])
    assert.equal(host.notes('claim-lost').length, 1)
  })

  it('forgets its stored state in a cluster with another name', () => {
    const { cluster: table, host } = cluster()
    host.restart({ cluster: 'renamed', hasSeeds: false })
    table.advance(3_000)
    assert.deepEqual(
      host.agent.view().nodes.map(({ record }) => record.origin),
      [a.id],
    )
    assert.deepEqual(host.routes, [])
  })

  it('announces what commands and the configuration named', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(a, { announce: [parsePrefixOrThrow('192.168.1.0/24')] })
    const id = host.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.2.0/24') })
    testCluster.advance(100)
    assert.equal(host.replies.get(id)?.ok, true)
    host.restart()
    testCluster.advance(100)
    assert.deepEqual(
      host.agent.view().own.extras.map(({ text }) => text),
      ['192.168.1.0/24', '192.168.2.0/24'],
    )
  })
})

describe('a seed that does not answer', () => {
  const fails = (host: TestHost, subject = a.nextHop.text) =>
    host.push({
      type: 'problem-reported',
      report: { code: 'seed-unreachable', subject, reason: 'refused', active: true },
    })
  const codesOf = (host: TestHost) => host.agent.view().problems.map(({ code }) => code)
  const timing = { tombstoneMs: 100_000 }

  function pair(): { cluster: TestCluster; first: TestHost; second: TestHost } {
    const testCluster = new TestCluster()
    const first = testCluster.startHost(a, { timing })
    testCluster.advance(3_000)
    const second = testCluster.startHost(b, { hasSeeds: true, timing })
    testCluster.connectAll()
    testCluster.advance(3_000)
    return { cluster: testCluster, first, second }
  }

  it('is no problem once it has left, also after restarts and without its tombstone', () => {
    const { cluster, first, second } = pair()
    first.command({ type: 'leave' })
    cluster.advance(3_000)
    for (const tombstones of [1, 0]) {
      fails(second)
      cluster.advance(tombstones === 1 ? 3_000 : timing.tombstoneMs)
      assert.deepEqual([codesOf(second), second.agent.view().tombstones], [[], tombstones])
      fails(second.restart())
      cluster.advance(31_000)
      assert.deepEqual([codesOf(second), second.agent.view().phase], [[], 'in-sync'])
    }
    assert.deepEqual(second.notes('seed-unreachable'), [])

    const late = fails(cluster.startHost(c, { hasSeeds: true }))
    cluster.settle()
    assert.deepEqual(codesOf(late), ['seed-unreachable'])
    cluster.connect(late, second)
    cluster.advance(3_000)
    assert.deepEqual(codesOf(late), [])
  })

  it('is a problem while it is a node, and none after its eviction', () => {
    const { cluster, first, second } = pair()
    first.kill()
    fails(second.restart())
    cluster.advance(31_000)
    for (const code of ['seed-unreachable', 'joined-alone'] as const)
      assert.equal(second.problems(code).length, 1, code)
    second.command({ type: 'evict', node: a.id })
    cluster.advance(70_000)
    assert.deepEqual(codesOf(second), [])
  })

  it('stays a problem of a node that has never met another, also after a restart', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(b, { hasSeeds: true })
    testCluster.advance(40_000)
    fails(host.restart(), '10.0.1.99')
    testCluster.advance(40_000)
    assert.deepEqual(codesOf(host), ['joined-alone', 'seed-unreachable'])
  })
})
