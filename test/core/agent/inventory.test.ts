import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parsePrefix } from '../../../src/core/ip/prefix.ts'
import type { InventoryHost } from '../../../src/core/vocabulary/event.ts'
import { testNode } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const listed = (number: number, state: InventoryHost['state'], subnet = ''): InventoryHost => ({
  name: `n${number}`,
  addresses: [testNode(number).nextHop.text],
  subnets: [parsePrefix(subnet) ?? []].flat(),
  state,
})
const serving = (...numbers: number[]) => numbers.map((number) => listed(number, 'serving'))
const start = (testCluster: TestCluster, number: number): TestHost =>
  testCluster.addHost(testNode(number), { name: `n${number}`, hasInventory: true }).start()
const list = (host: TestHost, hosts: readonly InventoryHost[]) =>
  host.push({ type: 'hosts-listed', hosts })
const sought = (host: TestHost) =>
  host
    .effectsOfType('seek')
    .at(-1)
    ?.neighbours.map(({ address }) => address) ?? []
const addresses = (...numbers: number[]) => numbers.map((number) => testNode(number).nextHop.text)
const members = (host: TestHost) =>
  host.agent
    .view()
    .nodes.map(({ record }) => record.name)
    .sort()

function cluster(testCluster: TestCluster, ...numbers: number[]): [TestHost, ...TestHost[]] {
  const hosts = numbers.map((number) => list(start(testCluster, number), serving(...numbers)))
  testCluster.connectAll()
  testCluster.advance(70_000)
  return hosts as [TestHost, ...TestHost[]]
}

describe('a new node with an inventory', () => {
  it('claims at once if it is the only host, and takes the subnet assigned to it', () => {
    const testCluster = new TestCluster()
    const host = list(start(testCluster, 1), [listed(1, 'unready', '172.16.40.0/22')])
    testCluster.advance(1_000)
    assert.deepEqual([host.claims, host.agent.view().problems], [['172.16.40.0/22'], []])
  })

  for (const [why, subnet] of [
    ['another node holds it', '172.16.0.0/22'],
    ['it has another size', '172.16.40.0/24'],
    ['it is outside the pool', '10.244.0.0/22'],
  ]) {
    it(`leaves its assigned subnet if ${why}`, () => {
      const testCluster = new TestCluster()
      cluster(testCluster, 1)
      const host = list(start(testCluster, 2), [...serving(1), listed(2, 'unready', subnet)])
      testCluster.connectAll()
      testCluster.advance(2_000)
      assert.deepEqual(
        host.notes('claim-tentative').map(({ prefix }) => prefix),
        ['172.16.4.0/22'],
      )
    })
  }

  it('claims nothing before it has the list, even if it is its own seed', () => {
    const testCluster = new TestCluster()
    const host = testCluster
      .addHost(testNode(1), { name: 'n1', hasInventory: true, hasSeeds: true })
      .start()
    host.push({ type: 'seeds-are-self' })
    testCluster.advance(100_000)
    assert.deepEqual(host.claims, [])
    list(host, [listed(1, 'unready')])
    testCluster.advance(1_000)
    assert.equal(host.claims.length, 1)
  })

  it("waits for the list although a peer dials it, and leaves other hosts' subnets to them", () => {
    const testCluster = new TestCluster()
    const first = start(testCluster, 1)
    const second = start(testCluster, 2)
    testCluster.connectAll()
    testCluster.advance(2_000)
    const hosts = [
      listed(1, 'unready', '172.16.40.0/22'),
      listed(2, 'unready'),
      listed(3, 'unready', '172.16.0.0/22'),
    ]
    for (const host of [first, second]) list(host, hosts)
    testCluster.advance(2_000)
    assert.deepEqual([first.claims, second.claims], [['172.16.40.0/22'], ['172.16.4.0/22']])
  })

  it('dials only hosts that serve, and claims nothing while there are any', () => {
    const testCluster = new TestCluster()
    const host = list(start(testCluster, 1), [
      listed(1, 'unready'),
      listed(2, 'unready'),
      ...serving(3),
    ])
    testCluster.advance(100_000)
    assert.deepEqual([sought(host), host.claims], [addresses(3), []])
    assert.deepEqual(host.problems('join-held'), [{ code: 'join-held', seeds: addresses(3) }])
    list(host, [listed(1, 'unready'), listed(2, 'unready'), listed(3, 'unready')])
    testCluster.advance(31_000)
    assert.equal(host.claims.length, 1)
  })

  it('dials the same five as all others of a new cluster, ready ones first', () => {
    const testCluster = new TestCluster()
    const hosts = [9, 8, 7, 6, 5, 4, 3, 2, 1].map((n) => listed(n, n === 7 ? 'ready' : 'unready'))
    const starters = [8, 9].map((number) => list(start(testCluster, number), hosts))
    testCluster.settle()
    for (const host of starters) assert.deepEqual(sought(host), addresses(7, 1, 2, 3, 4))
  })

  it('dials the five after itself in a running cluster, which spreads the load', () => {
    const testCluster = new TestCluster()
    const host = list(start(testCluster, 7), serving(1, 2, 3, 4, 5, 6, 8, 9))
    testCluster.settle()
    assert.deepEqual(sought(host), addresses(8, 9, 1, 2, 3))
  })
})

describe('a member with an inventory', () => {
  it('restarts without the list', () => {
    const testCluster = new TestCluster()
    const [host] = cluster(testCluster, 1)
    host.restart()
    testCluster.advance(1_000)
    assert.ok(host.agent.view().convergence.converged)
  })

  it('dials a host that serves outside the cluster, until it is a member', () => {
    const testCluster = new TestCluster()
    const [host] = cluster(testCluster, 1, 2)
    assert.deepEqual(sought(host), [])
    list(host, [...serving(1, 2, 3), listed(4, 'ready')])
    testCluster.advance(10_000)
    assert.deepEqual(sought(host), addresses(3))
    cluster(testCluster, 3)
    assert.deepEqual(sought(host), [])
  })

  it('evicts hosts that are deleted and silent, even most of the cluster', () => {
    const testCluster = new TestCluster()
    const [first, ...others] = cluster(testCluster, 1, 2, 3, 4, 5)
    for (const host of [first, ...others]) list(host, serving(1, 2))
    testCluster.advance(200_000)
    assert.equal(members(first).length, 5)
    for (const host of others.slice(1)) host.kill()
    testCluster.advance(75_000)
    assert.deepEqual(members(first), ['n1', 'n2'])
    assert.deepEqual(first.notes('eviction-pending'), [])
    const published = [first, ...others].flatMap((host) => host.effectsOfType('publish'))
    assert.equal(published.filter(({ entry }) => entry.body.kind === 'tombstone').length, 3)
  })

  for (const witness of [0, 1, 2]) {
    it(`evicts a silent host if only node ${witness + 1} saw the deletion`, () => {
      const testCluster = new TestCluster()
      const hosts = cluster(testCluster, 1, 2, 3, 4)
      hosts[3]?.kill()
      testCluster.advance(100_000)
      list(hosts[witness] as TestHost, serving(1, 2, 3))
      testCluster.advance(60_000)
      assert.deepEqual(members(hosts[0]), ['n1', 'n2', 'n3'])
    })
  }

  it('keeps silent hosts that are listed, listed again, or never were', () => {
    const testCluster = new TestCluster()
    const outsider = testCluster.addHost(testNode(9), { name: 'n9' }).start()
    const hosts = cluster(testCluster, 1, 2, 3, 4)
    for (const host of hosts) list(list(host, serving(1, 2, 3)), serving(1, 2, 3, 4))
    for (const host of [outsider, ...hosts.slice(2)]) host.kill()
    testCluster.advance(300_000)
    assert.deepEqual(members(hosts[0]), ['n1', 'n2', 'n3', 'n4', 'n9'])
  })
})
