/** Tests what an agent asks of the host's firewall, and when. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { needsForwardRules } from '../../../src/core/kernel/resources.ts'
import { masqueradeTable } from '../../../src/core/kernel/tables/masquerade.ts'
import { tunnelGuardTable } from '../../../src/core/kernel/tables/tunnel-guard.ts'
import type { FirewallConfig } from '../../../src/core/vocabulary/config.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const [a, b] = nodesInIdOrder(2) as [NodeFixture, NodeFixture]

const masquerading: FirewallConfig = {
  masquerades: true,
  internalPrefixes: [],
  accepted: [],
  opensForwarding: false,
}
const opening: FirewallConfig = { ...masquerading, masquerades: false, opensForwarding: true }

/** Creates two hosts that know each other and have subnets. */
function pair(options: TestHostOptions): {
  cluster: TestCluster
  first: TestHost
  second: TestHost
} {
  const cluster = new TestCluster()
  const first = cluster.startHost(a, options)
  cluster.advance(3_000)
  const second = cluster.startHost(b, { hasSeeds: true })
  cluster.connectAll()
  cluster.advance(3_000)
  return { cluster, first, second }
}

const wantedBy = (host: TestHost) => ({
  masquerade: host.desiredStates(masqueradeTable).at(-1),
  opening: host.desiredStates('opening').at(-1),
})

function masqueradeOf(host: TestHost): string {
  const { masquerade } = wantedBy(host)
  if (!masquerade) return 'nothing'
  const [sources, inside] = [masquerade.sources, masquerade.inside].map((all) =>
    all.map(({ text }) => text).join(', '),
  )
  return `${sources} but to ${inside}`
}

describe('a firewall that is not configured', () => {
  it('is swept once, and not touched again whatever happens', () => {
    const { cluster, first, second } = pair({})
    second.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    first.push({ type: 'firewall-changed' })
    first.command({ type: 'purge' })
    cluster.advance(100_000)
    for (const table of [masqueradeTable, tunnelGuardTable])
      assert.deepEqual(first.desiredStates<unknown>(table), [undefined])
    assert.ok(first.desiredStates('opening').every((each) => !each || !needsForwardRules(each)))
  })
})

describe('masquerading', () => {
  it("covers the own subnet, except towards nodes' prefixes and the operator's list", () => {
    const internalPrefixes = ['10.8.0.0/16', '172.16.4.0/24'].map(parsePrefixOrThrow)
    const { cluster, first, second } = pair({
      firewall: { ...masquerading, internalPrefixes },
      announce: [parsePrefixOrThrow('192.168.1.0/24')],
    })
    const before = '10.8.0.0/16, 172.16.0.0/22, 172.16.4.0/22, 192.168.1.0/24'
    assert.equal(masqueradeOf(first), `172.16.0.0/22 but to ${before}`)
    assert.partialDeepStrictEqual(wantedBy(first).opening, { opens: false })
    second.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    cluster.advance(1_000)
    assert.equal(masqueradeOf(first), `172.16.0.0/22 but to ${before}, 192.168.7.0/24`)
    second.command({ type: 'withdraw', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    cluster.advance(1_000)
    assert.equal(masqueradeOf(first), `172.16.0.0/22 but to ${before}`)
  })

  it('continues for prefixes that this node refuses to route to', () => {
    const { cluster, first, second } = pair({ firewall: masquerading })
    for (const refused of ['0.0.0.0/0', '203.0.113.0/24', '10.0.0.0/16'])
      second.command({ type: 'announce', prefix: parsePrefixOrThrow(refused) })
    cluster.advance(1_000)
    assert.equal(masqueradeOf(first), '172.16.0.0/22 but to 172.16.0.0/22, 172.16.4.0/22')
  })

  it('continues for a LAN that the accept list covers', () => {
    const accepted = ['10.0.0.0/8', '10.0.1.128/25', '192.168.0.0/16']
    const { first } = pair({
      firewall: { ...masquerading, accepted: accepted.map(parsePrefixOrThrow) },
    })
    assert.equal(
      masqueradeOf(first),
      '172.16.0.0/22 but to 172.16.0.0/22, 172.16.4.0/22, 192.168.0.0/16',
    )
  })

  it('follows a thousand new nodes in few steps, and forgets those that are gone', () => {
    const { cluster, first } = pair({ firewall: masquerading })
    cluster.advance(2_000)
    const before = first.desiredStates(masqueradeTable).length
    const others = Array.from({ length: 1_000 }, (_, index) => {
      // The first two subnets belong to the hosts.
      const number = index + 2
      const claims = [makeClaim(`172.${16 + (number >> 6)}.${(number & 63) * 4}.0/22`)]
      const node = testNode(100 + index)
      return { node, record: makeRecord(node, { claims }) }
    })
    for (const { node, record } of others) {
      first.receive(node.signer(record))
      cluster.advance(3)
    }
    cluster.advance(1_000)
    const inside = () => wantedBy(first).masquerade?.inside ?? []
    assert.equal(inside().length, 1_002)
    const times = first.desiredStates(masqueradeTable).length - before
    assert.ok(times <= 5, `${times} times in 4 s`)
    for (const { node, record } of others.slice(10))
      first.receive(node.signer(makeTombstone(record)))
    cluster.advance(2_000)
    assert.equal(inside().length, 12)
  })

  it("covers this host's own announcements at once", () => {
    const { cluster, first } = pair({ firewall: masquerading })
    first.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    cluster.advance(100)
    assert.match(masqueradeOf(first), /192\.168\.7\.0\/24/)
  })

  it('is requested only when something relevant changes', () => {
    const { cluster, first, second } = pair({ firewall: masquerading })
    cluster.advance(1_000)
    const asked = first.desiredStates(masqueradeTable).length
    second.command({ type: 'resync' })
    second.command({ type: 'announce', prefix: parsePrefixOrThrow('172.31.0.0/24') })
    cluster.advance(5_000)
    assert.equal(first.desiredStates(masqueradeTable).length, asked)
  })

  it('starts at a boot before any peer answers, as do the gateway, forwarding and the opening', () => {
    const options = { firewall: { ...masquerading, opensForwarding: true } }
    const { cluster, first, second } = pair(options)
    for (const host of [first, second]) host.kill()
    const booted = cluster.startHost(a, { ...options, hasSeeds: true, snapshot: first.stored })
    assert.equal(booted.agent.view().phase, 'joining')
    assert.ok(booted.kernel.hasAddress(parseAddressOrThrow('172.16.0.1')))
    assert.deepEqual(booted.desiredStates('forwarding').at(-1)?.families, [4])
    assert.ok(wantedBy(booted).opening)
    assert.equal(masqueradeOf(booted), '172.16.0.0/22 but to 172.16.0.0/22, 172.16.4.0/22')
  })

  it('stays as it is at a restart, also if the stored records lack a node', () => {
    const { cluster, first } = pair({ firewall: masquerading, refusesUnclaimed: true })
    const before = wantedBy(first).masquerade
    const asked = first.desiredStates(masqueradeTable).length
    for (const known of [first.stored.known, []]) {
      first.stored = { ...first.stored, known }
      first.restart({ hasSeeds: true })
      cluster.advance(10_000)
      cluster.connectAll()
      cluster.advance(2_000)
    }
    const later = first.desiredStates(masqueradeTable).slice(asked)
    assert.ok(later.length > 0)
    for (const each of later) assert.deepEqual(each, before)
  })

  it('spares the routes of the last run only until the agent is in sync', () => {
    const { cluster, first, second } = pair({ firewall: masquerading })
    second.kill()
    first.stored = { ...first.stored, known: [] }
    first.restart({ hasSeeds: true })
    cluster.advance(31_000)
    assert.equal(masqueradeOf(first), '172.16.0.0/22 but to 172.16.0.0/22')
  })

  it('is not touched by a joining agent without a subnet', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a, { firewall: masquerading, hasSeeds: true })
    cluster.advance(10_000)
    assert.deepEqual(host.desiredStates(masqueradeTable), [])
  })

  it('is removed before a purge or a leave is answered, and returns after a resync', () => {
    const { cluster, first } = pair({ firewall: masquerading })
    const purge = first.command({ type: 'purge' })
    cluster.settle()
    first.isKernelStalled = true
    cluster.advance(1_000)
    assert.equal(masqueradeOf(first), 'nothing')
    first.isKernelStalled = false
    cluster.advance(1_000)
    assert.equal(first.replies.get(purge)?.ok, true)
    const asked = first.desiredStates(masqueradeTable).length
    cluster.advance(100_000)
    assert.equal(
      first.desiredStates(masqueradeTable).length,
      asked,
      'what is gone is not looked after',
    )
    first.command({ type: 'resync' })
    cluster.advance(1_000)
    assert.equal(masqueradeOf(first), '172.16.0.0/22 but to 172.16.0.0/22, 172.16.4.0/22')
    first.command({ type: 'leave' })
    cluster.advance(1_000)
    assert.equal(masqueradeOf(first), 'nothing')
    assert.equal(first.exitCode, 0)
  })

  it('is checked when others change the firewall, with limited frequency, and now and then', () => {
    const { cluster, first } = pair({ firewall: masquerading })
    cluster.advance(1_000)
    const count = () => first.desiredStates(masqueradeTable).length
    const before = count()
    for (let ms = 0; ms < 1_000; ms += 10) {
      first.push({ type: 'firewall-changed' })
      cluster.advance(10)
    }
    assert.ok(count() > before, 'it is looked at')
    assert.ok(count() <= before + 5, `${count() - before} times in a second`)
    cluster.advance(1_000)
    const calm = count()
    cluster.advance(31_000)
    assert.equal(count(), calm + 1)
  })

  it('that fails is a problem, and is tried less and less often until it succeeds', () => {
    const cluster = new TestCluster()
    const first = cluster.addHost(a, { firewall: masquerading })
    const error = 'the program nft is not there'
    first.firewallResults = { masquerade: { error } }
    first.start()
    cluster.advance(100_000)
    const codes = () => first.agent.view().problems.map(({ code }) => code)
    assert.deepEqual(codes(), ['firewall-failed'])
    assert.equal(first.notes('firewall-failed').length, 1, 'told once')
    const tries = first.desiredStates(masqueradeTable).length
    assert.ok(tries > 5 && tries < 12, `${tries}`)
    first.firewallResults = {}
    cluster.advance(61_000)
    assert.deepEqual(codes(), [])
  })

  it('that cannot be removed does not prevent a leave', () => {
    const { cluster, first } = pair({ firewall: masquerading })
    first.firewallResults = { masquerade: { error: 'EPERM' } }
    first.command({ type: 'purge' })
    cluster.advance(1_000)
    // The host still has the rules, and a failed write waits for its retry.
    first.command({ type: 'resync' })
    first.command({ type: 'leave' })
    cluster.advance(6_000)
    assert.equal(first.exitCode, 0)
  })

  it('that others removed is reported', () => {
    const { cluster, first } = pair({ firewall: masquerading })
    first.firewallResults = { masquerade: { restored: ['masquerade'] } }
    first.push({ type: 'firewall-changed' })
    cluster.advance(1_000)
    assert.deepEqual(first.notes('firewall-restored'), [
      { code: 'firewall-restored', part: 'masquerade' },
    ])
  })
})

describe('opening the firewall', () => {
  it('admits the other hosts and their subnets, but not the rest of the pool', () => {
    const { first } = pair({ firewall: opening })
    const { masquerade, opening: rules } = wantedBy(first)
    assert.equal(masquerade, undefined)
    assert.partialDeepStrictEqual(rules, {
      opens: true,
      bridge: 'starling0',
      subnets: [parsePrefixOrThrow('172.16.0.0/22')],
      uplinks: ['eth0'],
      links: ['eth0', 'starling0'],
    })
    assert.deepEqual(rules?.cluster, ['10.0.1.1/32', '172.16.4.0/22'].map(parsePrefixOrThrow))
  })

  it('batches the announcements of other hosts, but admits a new host without that wait', () => {
    const { cluster, first, second } = pair({ firewall: opening })
    const admitted = () => wantedBy(first).opening?.cluster.map(({ text }) => text) ?? []
    const before = first.desiredStates('opening').length
    for (let count = 0; count < 10; count += 1) {
      second.command({ type: 'announce', prefix: parsePrefixOrThrow(`192.168.${count}.0/24`) })
      cluster.advance(300)
    }
    cluster.advance(1_000)
    assert.ok(admitted().includes('192.168.9.0/24'))
    const times = first.desiredStates('opening').length - before
    assert.ok(times <= 5, `${times} times in 4 s`)
    second.command({ type: 'withdraw', prefix: parsePrefixOrThrow('192.168.9.0/24') })
    cluster.advance(1_000)
    second.command({ type: 'withdraw', prefix: parsePrefixOrThrow('192.168.8.0/24') })
    cluster.advance(300)
    const node = testNode(100)
    first.receive(node.signer(makeRecord(node, { claims: [makeClaim('172.16.8.0/22')] })))
    cluster.advance(10)
    assert.ok(admitted().includes('172.16.8.0/22'))
  })

  it('converges although the rules cannot be written', () => {
    const { cluster, first, second } = pair({ firewall: opening })
    first.firewallResults.opening = { error: 'Operation not permitted' }
    second.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.1.0/24') })
    cluster.advance(2_000)
    assert.ok(first.agent.view().problems.some(({ code }) => code === 'firewall-failed'))
    assert.equal(first.agent.view().convergence.kernelEqual, true)
  })

  it('does nothing without a bridge', () => {
    const { first } = pair({
      bridge: '',
      firewall: opening,
    })
    assert.partialDeepStrictEqual(wantedBy(first).opening, { opens: false, cluster: [] })
  })
})

describe("the exemptions from Docker's policy", () => {
  const clusterOf = (host: TestHost) => wantedBy(host).opening?.cluster.map(({ text }) => text)

  it('follow the other nodes only on a host that announces a prefix', () => {
    const { cluster, first, second } = pair({ announce: [parsePrefixOrThrow('192.168.1.0/24')] })
    assert.deepEqual(clusterOf(second), [])
    assert.match(`${clusterOf(first)}`, /^10\.[\d.]+\/32,172\.16\.4\.0\/22$/)
    second.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    cluster.advance(2_000)
    assert.equal(clusterOf(first)?.at(-1), '192.168.7.0/24')
    first.command({ type: 'purge' })
    cluster.advance(1_000)
    assert.deepEqual(clusterOf(first), [])
    assert.equal(wantedBy(first).opening?.policy?.hasTraffic, false)
  })
})
