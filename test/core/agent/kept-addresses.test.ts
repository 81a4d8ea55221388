/** Tests what follows a partition in which two nodes granted addresses from one subnet. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { packAddresses } from '../../../src/core/ip/address-list.ts'
import { makeLeaseRequest } from '../addresses/allocator-fixture.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const subnet = parsePrefixOrThrow('172.16.0.0/22')
const [low, ...nodes] = nodesInIdOrder(5) as [NodeFixture, ...NodeFixture[]]

let containers = 0
function grant(cluster: TestCluster, host: TestHost, addresses: readonly string[] = []): string {
  containers += 1
  const request = makeLeaseRequest(`c${containers}`, { addresses })
  const id = host.command({ type: 'allocate', request })
  cluster.settle()
  const result = host.replies.get(id)
  if (!result) return 'no answer'
  if (!result.ok) return result.code
  return result.leases?.map(({ address }) => address.text).join(' ') ?? ''
}

const keptBy = (host: TestHost): string[] =>
  host.agent
    .view()
    .routes.filter(({ kind }) => kind === 'kept')
    .map(({ prefix, name, wanted }) => `${prefix.text} ${name} ${wanted?.type}`)

/** Returns two nodes with one subnet and a container each, and a third node, before they meet. */
function apart(): { cluster: TestCluster; hosts: readonly TestHost[]; granted: readonly string[] } {
  const cluster = new TestCluster()
  const hosts = nodes.slice(0, 3).map((node) => cluster.startHost(node))
  const [first, second] = hosts as [TestHost, TestHost]
  cluster.advance(6_000)
  const granted = [grant(cluster, first, ['172.16.0.20']), grant(cluster, second, ['172.16.0.30'])]
  cluster.advance(1_000)
  return { cluster, hosts, granted }
}

/** Returns the same nodes after they have met. */
function joined() {
  const { cluster, hosts, granted } = apart()
  cluster.connectAll()
  cluster.advance(10_000)
  const holder = hosts.find(({ claims }) => claims[0]?.startsWith(subnet.text)) as TestHost
  const [loser, third] = hosts.filter((host) => host !== holder) as [TestHost, TestHost]
  const isFirst = loser === hosts[0]
  const lost = loser === hosts[2] ? '' : (granted[isFirst ? 0 : 1] ?? '')
  return { cluster, holder, loser, third, address: lost }
}

describe('an address of a lost subnet', () => {
  it("is routed to its container's host everywhere, and granted to nobody else", () => {
    const { cluster, holder, loser, third, address } = joined()
    assert.deepEqual(keptBy(loser), [`${address}/32 ${loser.node.name} on-link`])
    for (const host of [holder, third]) {
      assert.deepEqual(keptBy(host), [`${address}/32 ${loser.node.name} via`])
    }
    assert.equal(grant(cluster, holder, [address]), 'address-taken')
  })

  it('is granted to nobody else, even if the holder was killed before it had stored who keeps it', () => {
    const { cluster, holder, loser, third, address } = joined()
    holder.stored = { ...holder.stored, known: [] }
    holder.restart({ hasSeeds: true })
    cluster.settle()
    assert.equal(holder.agent.view().phase, 'joining')
    assert.equal(grant(cluster, holder, [address]), 'address-taken')
    cluster.connectAll()
    cluster.advance(10_000)
    assert.deepEqual(keptBy(third), [`${address}/32 ${loser.node.name} via`])
    assert.deepEqual(loser.notes('address-lost'), [])
  })

  it('stays at its host after the holder has left', () => {
    const { cluster, holder, loser, third, address } = joined()
    const liar = makeRecord(low, { kept: [packAddresses(subnet, [parseAddressOrThrow(address)])] })
    for (const host of [holder, loser, third]) host.receive(low.signer(liar))
    cluster.advance(5_000)
    holder.command({ type: 'leave', force: true })
    cluster.advance(5_000)
    assert.deepEqual(keptBy(third), [`${address}/32 ${loser.node.name} via`])
    assert.deepEqual(keptBy(loser), [`${address}/32 ${loser.node.name} on-link`])
  })

  it("is routed as after a restart, once nobody remembers the last holder's word", () => {
    const [first, second, holder] = nodes as [NodeFixture, NodeFixture, NodeFixture]
    const cluster = new TestCluster()
    const host = cluster.startHost(low, { timing: { tombstoneMs: 60_000 } })
    const address = parseAddressOrThrow('172.16.8.20')
    const lost = parsePrefixOrThrow('172.16.8.0/22')
    const kept = [packAddresses(lost, [address])]
    const awarded = kept.map((list) => ({ ...list, node: second.id }))
    const held = makeRecord(holder, { claims: [makeClaim(lost.text)], awarded })
    host.receive(
      ...[first, second].map((node) => node.signer(makeRecord(node, { kept }))),
      holder.signer(held),
      holder.signer(makeTombstone(held)),
    )
    cluster.advance(5_000)
    assert.deepEqual(keptBy(host), [`${address.text}/32 ${second.name} via`])
    cluster.advance(60_000)
    const before = keptBy(host)
    host.restart()
    cluster.advance(40_000)
    assert.deepEqual(keptBy(host), before)
  })

  it('ends with its lease', () => {
    const { cluster, holder, loser, third } = joined()
    const [kept] = loser.agent.view().kept
    assert.ok(kept)
    const { attachment } = kept.lease
    loser.command({ type: 'release', attachment, address: undefined })
    cluster.advance(2_000)
    for (const host of [holder, loser, third]) assert.deepEqual(keptBy(host), [])
    assert.deepEqual(
      loser
        .desiredStates('bridge')
        .at(-1)
        ?.addresses.map(({ address }) => address.text),
      loser.agent.view().ipam.subnets.map(({ gateway }) => gateway.text),
    )
  })
})

describe('a dishonest member', () => {
  it('gets neither the gateway address of another subnet nor the address of a known container', () => {
    const { cluster, holder, loser, third } = joined()
    const used = grant(cluster, holder)
    const wanted = ['172.16.0.0', '172.16.0.1', used, '172.16.3.255'].sort(
      (a, b) => Number(parseAddressOrThrow(a).value) - Number(parseAddressOrThrow(b).value),
    )
    const before = keptBy(third)
    const record = makeRecord(low, {
      kept: [packAddresses(subnet, wanted.map(parseAddressOrThrow))],
    })
    for (const host of [holder, loser, third]) host.receive(low.signer(record))
    cluster.advance(5_000)
    assert.deepEqual(keptBy(third), before)
  })

  it('cannot fill the kernel with routes outside our subnets', () => {
    const { cluster, holder, loser, third } = joined()
    const before = third.routes
    const wide = parsePrefixOrThrow('172.24.0.0/16')
    const all = Array.from({ length: 200 }, (_, at) => parseAddressOrThrow(`172.24.0.${at + 2}`))
    const record = makeRecord(low, { kept: [packAddresses(wide, all)] })
    for (const host of [holder, loser, third]) host.receive(low.signer(record))
    cluster.advance(5_000)
    assert.deepEqual(third.routes, before)
    assert.ok(third.notes('route-refused').every(({ kind }) => kind !== 'kept'))
  })
})
