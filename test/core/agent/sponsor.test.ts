/** Tests how newcomers join through a sponsor: the subnets that they take, when they confirm them, and when they dial. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fullMeshNodeLimit } from '../../../src/core/records/connected-peers.ts'
import { makeClaim, makeRecord, parsePrefixOrThrow, testNode } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

/** A full mesh whose sponsorships have ended. */
function cluster(size: number) {
  const testCluster = new TestCluster()
  const seed = testCluster.startHost(testNode(1))
  const members = [seed]
  const join = (): TestHost => {
    const host = testCluster.startHost(testNode(members.length + 1), { hasSeeds: true })
    members.push(host)
    return host
  }
  testCluster.advance(1_000)
  while (members.length < size) {
    testCluster.connect(join(), seed)
    testCluster.advance(100)
  }
  testCluster.connectAll()
  testCluster.advance(31_000)
  return { cluster: testCluster, seed, members, join }
}

const wanted = (host: TestHost) =>
  host
    .effectsOfType('connect')
    .at(-1)
    ?.peers.map(({ id }) => id) ?? []

describe('a newcomer', () => {
  it('has its route in every kernel long before the settling time, over one connection', () => {
    const { cluster: table, seed, members, join } = cluster(4)
    const newcomer = join()
    table.connect(newcomer, seed)
    table.advance(100)
    assert.deepEqual(newcomer.claims, ['172.16.16.0/22'])
    for (const host of members) assert.equal(host.routes.length, 4)
  })

  it('waits out the settling time if a living node cannot be asked', () => {
    const { cluster: table, seed, members, join } = cluster(4)
    table.disconnect(seed, members[3] as TestHost)
    const newcomer = join()
    table.connect(newcomer, seed)
    table.advance(550)
    assert.deepEqual(newcomer.claims, ['(172.16.16.0/22)'])
    table.advance(100)
    assert.deepEqual(newcomer.claims, ['172.16.16.0/22'])
  })

  it('waits if a living node has a rival that the sponsor lacks', () => {
    const { cluster: table, seed, members, join } = cluster(3)
    const first = join()
    const second = join()
    table.connect(first, seed)
    table.connect(second, members[1] as TestHost)
    table.advance(3_000)
    assert.deepEqual([first, second].flatMap(({ claims }) => claims).sort(), [
      '172.16.12.0/22',
      '172.16.16.0/22',
    ])
    assert.equal([first, second].flatMap((host) => host.notes('claim-tentative')).length, 3)
    assert.deepEqual(
      [first, second].flatMap((host) => host.notes('claim-lost')),
      [],
    )
  })

  it('ignores an agreement about other records', () => {
    const testCluster = new TestCluster()
    const host = testCluster.startHost(testNode(1))
    const message = { type: 'agreed', root: '0123456789abcdef' } as const
    host.push({ type: 'sync-received', peer: testNode(2).id, message })
    testCluster.advance(100)
    assert.deepEqual(host.claims, ['(172.16.0.0/22)'])
  })

  it('takes no offered subnet that is claimed or outside its pool', () => {
    for (const subnet of ['172.16.0.0/22', '10.9.0.0/22', '172.16.8.0/24']) {
      const { cluster: table, seed, join } = cluster(1)
      const newcomer = join()
      const message = { type: 'welcome', subnets: [parsePrefixOrThrow(subnet)] } as const
      newcomer.push({ type: 'sync-received', peer: seed.node.id, message })
      table.connect(newcomer, seed)
      table.advance(100)
      assert.deepEqual(newcomer.claims, ['172.16.4.0/22'])
    }
  })

  it('dials and is dialled once the news have ended, or at once without its sponsor', () => {
    const { cluster: table, seed, members, join } = cluster(5)
    const early = join()
    const late = join()
    const member = members[1] as TestHost
    for (const host of [early, late]) table.connect(host, seed)
    table.advance(500)
    assert.deepEqual([early, late].map(wanted), [[seed.node.id], [seed.node.id]])
    assert.equal(wanted(member).length, 4)
    table.disconnect(early, seed)
    table.settle()
    assert.equal(wanted(early).length, 6)
    table.advance(1_000)
    for (const host of [late, member]) assert.equal(wanted(host).length, 6)
  })

  it('dials only the nodes that it watches while a claim is tentative, but not for ever', () => {
    const { cluster: table, seed, join } = cluster(8)
    const slow = testNode(30)
    const claims = [makeClaim('172.20.0.0/22', { state: 'tentative' })]
    seed.receive(slow.signer(makeRecord(slow, { claims })))
    const newcomer = join()
    table.connect(newcomer, seed)
    table.advance(2_500)
    assert.deepEqual(wanted(newcomer), [seed.node.id])
    table.advance(1_000)
    assert.ok([2, 3].includes(wanted(newcomer).length))
    table.advance(5_000)
    assert.ok(wanted(newcomer).length >= 8)
  })

  it('dials at once in a small cluster', () => {
    const { cluster: table, seed, join } = cluster(4)
    const newcomer = join()
    table.connect(newcomer, seed)
    table.settle()
    assert.equal(wanted(newcomer).length, 4)
  })

  it('completes a large mesh only once the cluster has stopped growing', () => {
    const { cluster: table, seed, join } = cluster(20)
    const newcomer = join()
    table.connect(newcomer, seed)
    table.advance(2_000)
    assert.ok(wanted(newcomer).length < 14, `${wanted(newcomer).length}`)
    table.advance(30_000)
    assert.equal(wanted(newcomer).length, 20)
  })
})

describe('a sponsor', () => {
  it('keeps newcomers from racing each other', () => {
    const { cluster: table, seed, join } = cluster(2)
    const newcomers = Array.from({ length: 8 }, () => join())
    for (const host of newcomers) table.connect(host, seed)
    table.advance(200)
    assert.deepEqual(
      newcomers.map(({ claims }) => claims.join()),
      newcomers.map((_, at) => `172.16.${8 + 4 * at}.0/22`),
    )
    for (const host of newcomers) assert.equal(host.notes('claim-tentative').length, 1)
  })

  it('offers a subnet before any message that may let the newcomer choose one', () => {
    const { cluster: table, seed } = cluster(1)
    const peers = [2, 3, 4, 5, 6, 7].map((number) => testNode(number).id)
    for (const peer of peers) seed.push({ type: 'peer-connected', peer, address: '10.0.9.9' })
    table.settle()
    const sentTo = (to: string) =>
      seed.effectsOfType('send').flatMap(({ peer, message }) => (peer === to ? message.type : []))
    assert.ok(peers.some((peer) => sentTo(peer).includes('probe')))
    for (const peer of peers) assert.equal(sentTo(peer)[0], 'welcome')
  })

  it('offers a subnet again if its newcomer went without it, and sponsors no crowd', () => {
    const { cluster: table, seed } = cluster(1)
    for (let stranger = 0; stranger < 100; stranger += 1) {
      const peer = testNode(100 + stranger).id
      seed.push({ type: 'peer-connected', peer, address: '10.0.9.9' })
      seed.push({ type: 'peer-disconnected', peer })
    }
    table.settle()
    const offers = seed
      .effectsOfType('send')
      .flatMap(({ message }) =>
        message.type === 'welcome' ? message.subnets.map(({ text }) => text) : [],
      )
    assert.deepEqual(offers, Array(fullMeshNodeLimit).fill('172.16.4.0/22'))
  })
})
