/** Tests how an agent reaches hosts behind routers. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { adapterCallKinds } from '../../../simulations/sim/fake-kernel-adapters.ts'
import { gatewayOf } from '../../../src/core/ip/pool.ts'
import { outermostPrefixes } from '../../../src/core/ip/prefix.ts'
import { formatIpRoute } from '../../../src/core/kernel/route-text.ts'
import { tunnelGuardTable } from '../../../src/core/kernel/tables/tunnel-guard.ts'
import type { NodeRecord, SignedEntry } from '../../../src/core/records/record.ts'
import {
  defaultPool,
  makeClaim,
  makePool,
  makeRecord,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const [a] = nodesInIdOrder(1) as [NodeFixture]
const far = testNode(300)
const outer = parseAddressOrThrow('10.9.0.1')
const tunnel = { device: 'starling-x', id: 83, port: 4790, isUsedOnLan: false }
const offer = { port: 4790, isUsedOnLan: false, hasGateway: true }
const encap = `encap ip id 83 src ${a.nextHop.text} dst 10.9.0.1 ttl 64 dev starling-x src 172.16.0.1`

const wordOf = (more: Partial<NodeRecord> = {}): SignedEntry =>
  far.signer(
    makeRecord(far, {
      claims: [makeClaim('172.16.20.0/22')],
      nextHops: [outer],
      tunnel: offer,
      ...more,
    }),
  )

function apart(
  entry: SignedEntry = wordOf(),
  options: TestHostOptions = {},
): { cluster: TestCluster; host: TestHost } {
  const cluster = new TestCluster()
  const host = cluster.startHost(a, { tunnel, ...options })
  host.receive(entry)
  cluster.advance(2_000)
  return { cluster, host }
}

const routes = ({ kernel }: TestHost): string[] =>
  kernel.routes
    .filter(({ owned }) => owned)
    .map((route) => formatIpRoute(route, (index) => (index === 2 ? 'eth0' : 'starling-x')))

const guardOf = (host: TestHost) => host.kernel.firewall.guard

describe('a host behind a router', () => {
  it('has its route at once, and a host without a gateway is not tested', () => {
    const { cluster, host } = apart()
    assert.deepEqual(routes(host), [`172.16.20.0/22 ${encap}`])
    cluster.advance(60_000)
    assert.deepEqual(host.effectsOfType('send-probes'), [])
    assert.deepEqual(routes(host), [`172.16.20.0/22 ${encap}`])
    const [route] = host.agent.view().routes
    assert.deepEqual([route?.state, route?.wrapped], ['installed', 'behind-router'])
    assert.equal(route?.path?.untested, 'no-gateway')
    assert.ok(host.agent.view().convergence.converged)
  })

  it('is let in with its own addresses before anything can unwrap its packets', () => {
    const { host } = apart()
    const sources = host.agent.view().own.claims.map(({ prefix }) => prefix)
    assert.deepEqual(guardOf(host), {
      port: 4790,
      senders: [{ address: outer, prefix: parsePrefixOrThrow('172.16.20.0/22') }],
      hosts: [outer],
      sources,
      inside: outermostPrefixes([...sources, parsePrefixOrThrow('172.16.20.0/22')]),
      gateways: sources.map(gatewayOf),
      device: 'starling-x',
      bridge: 'starling0',
      probePort: 7946,
      nextHops: host.agent.view().own.nextHops,
      isTracked: true,
    })
    const created = host
      .effectsOfType('reconcile')
      .flatMap(({ resource, desired }) => (desired ? resource : []))
    assert.ok(created.indexOf('guard') < created.indexOf('tunnel'))
  })

  it('is not reached if nothing can keep strangers out', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { tunnel })
    host.firewallResults = { guard: { error: 'nft is not there' } }
    host.start()
    cluster.advance(2_000)
    host.receive(wordOf())
    cluster.advance(2_000)
    assert.equal(host.kernel.linkIndex('starling-x'), undefined)
    assert.equal(host.problems('firewall-failed').length, 1)
  })

  it('without a subnet is reached if it announces a prefix, and nobody is asked', () => {
    const { cluster, host } = apart(
      wordOf({ claims: [], extras: [parsePrefixOrThrow('192.168.7.0/24')] }),
      {
        accept: [parsePrefixOrThrow('192.168.0.0/16')],
      },
    )
    assert.deepEqual(routes(host), [`192.168.7.0/24 ${encap} metric 4096`])
    host.receive(wordOf({ claims: [], version: { incarnation: 1, seqno: 9 } }))
    cluster.advance(5_000)
    assert.deepEqual(routes(host), [])
    assert.equal(host.kernel.linkIndex('starling-x'), undefined)
  })

  it('is reached even if the kernel refused the first route', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a, { tunnel })
    host.kernel.failWrites(1)
    host.receive(wordOf())
    cluster.advance(10_000)
    assert.deepEqual(routes(host), [`172.16.20.0/22 ${encap}`])
  })

  it('is reached by a host that gets no subnet', () => {
    const pools = [makePool('172.16.20.0/23', 24)]
    const cluster = new TestCluster()
    const host = cluster.startHost(a, { tunnel, pools })
    const rival = testNode(301)
    const record = makeRecord(rival, { claims: [makeClaim('172.16.21.0/24')], pools })
    host.receive(wordOf({ claims: [makeClaim('172.16.20.0/24')], pools }), rival.signer(record))
    cluster.advance(10_000)
    assert.deepEqual(host.claims, [])
    assert.ok(routes(host).includes(`172.16.20.0/24 ${encap.replace(/ src [^ ]+$/, '')}`))
  })

  it('keeps its route while the agent restarts', () => {
    const { cluster, host } = apart()
    cluster.advance(5_000)
    const { routeWrites } = host.kernel
    const before = host.desiredStates(tunnelGuardTable).length
    host.restart()
    host.receive(wordOf())
    cluster.advance(20_000)
    assert.equal(host.kernel.routeWrites, routeWrites)
    // Nobody is locked out meanwhile either.
    for (const guard of host.desiredStates(tunnelGuardTable).slice(before))
      assert.equal(guard?.senders.length, 1)
  })

  for (const port of adapterCallKinds.filter((name) => name !== 'transport')) {
    it(`keeps its route, device and guard while the port fails: ${port}`, () => {
      const { cluster, host } = apart()
      cluster.advance(5_000)
      const state = () => [
        routes(host),
        host.kernel.routeWrites,
        guardOf(host),
        host.kernel.linkIndex('starling-x'),
        host.stored.own.entry?.body.kind === 'record' && host.stored.own.entry.body.nextHops,
      ]
      const before = state()
      host.failingAdapters.add(port)
      host.command({ type: 'resync' })
      cluster.advance(100_000)
      host.restart()
      cluster.advance(100_000)
      assert.deepEqual(state(), before)
      host.failingAdapters.clear()
      cluster.advance(61_000)
      assert.deepEqual(state(), before)
      assert.ok(host.agent.view().convergence.kernelEqual)
    })
  }

  it('loses the device while the guard is seen to be absent', () => {
    const { cluster, host } = apart()
    host.firewallResults = { guard: { error: 'EPERM', isAbsent: true } }
    host.push({ type: 'firewall-changed' })
    cluster.advance(1_000)
    assert.equal(host.kernel.linkIndex('starling-x'), undefined)
    host.firewallResults = {}
    cluster.advance(10_000)
    assert.deepEqual(routes(host), [`172.16.20.0/22 ${encap}`])
  })

  for (const diskState of ['hung', 'full'] as const) {
    it(`is reached, and the bridge repaired, while the disk is ${diskState}`, () => {
      const cluster = new TestCluster()
      const host = cluster.startHost(a, { tunnel })
      cluster.advance(2_000)
      host.diskState = diskState
      host.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
      host.kernel.removeLink('starling0')
      host.receive(wordOf())
      cluster.advance(5_000)
      assert.deepEqual(routes(host), [`172.16.20.0/22 ${encap}`])
    })
  }

  it('is reached from the new place after this host has moved', () => {
    const pools = [defaultPool, makePool('fd00:10::/40', 64)]
    const { cluster, host } = apart(
      wordOf({
        claims: [makeClaim('172.16.20.0/22'), makeClaim('fd00:10:1::/64')],
        nextHops: [outer, parseAddressOrThrow('fe80::1')],
        pools,
      }),
      { pools },
    )
    cluster.advance(5_000)
    host.kernel.setUplinkAddresses([{ address: parseAddressOrThrow('10.7.0.1'), length: 24 }])
    cluster.advance(5_000)
    for (const route of routes(host)) assert.match(route, /src 10\.7\.0\.1 dst 10\.9\.0\.1/)
    assert.equal(routes(host).length, 2)
  })

  it('takes the interface and the firewall guard along if it is the last', () => {
    const { cluster, host } = apart()
    cluster.advance(5_000)
    host.receive(wordOf({ claims: [], version: { incarnation: 1, seqno: 9 } }))
    cluster.advance(10_000)
    assert.deepEqual(routes(host), [])
    assert.equal(host.kernel.linkIndex('starling-x'), undefined)
    assert.equal(guardOf(host), undefined)
  })

  it('leaves nothing behind when this node leaves', () => {
    const { cluster, host } = apart()
    cluster.advance(5_000)
    host.command({ type: 'leave' })
    cluster.advance(10_000)
    assert.equal(host.exitCode, 0)
    assert.equal(host.kernel.linkIndex('starling-x'), undefined)
    assert.equal(guardOf(host), undefined)
  })

  it('cannot announce a prefix that contains its own outer address', () => {
    const { cluster, host } = apart(wordOf({ extras: [parsePrefixOrThrow('10.9.0.0/24')] }))
    cluster.advance(5_000)
    assert.deepEqual(routes(host), [`172.16.20.0/22 ${encap}`])
    assert.equal(host.problems('route-refused').length, 1)
  })

  for (const { why, said, options = {} } of [
    { why: 'not-offered', said: { tunnel: undefined } },
    { why: 'other-port', said: { tunnel: { ...offer, port: 4791 } } },
    { why: 'off', said: {}, options: { tunnel: undefined } },
  ] as const) {
    it(`is refused and reported if a tunnel is ${why}`, () => {
      const { host } = apart(wordOf(said as Partial<NodeRecord>), options as TestHostOptions)
      const [problem] = host.problems('route-off-link')
      assert.equal(problem && 'lack' in problem && problem.lack, why)
      assert.deepEqual(routes(host), [])
      assert.equal(host.desiredStates('tunnel').filter(Boolean).length, 0)
    })
  }
})

it('on this LAN is reached by a plain route, unless one of the two says always', () => {
  const { cluster, host } = apart(wordOf({ nextHops: [far.nextHop] }))
  assert.deepEqual(routes(host), [`172.16.20.0/22 via ${far.nextHop.text} dev eth0`])
  assert.equal(host.desiredStates('tunnel').filter(Boolean).length, 0)
  const version = { incarnation: 1, seqno: 9 }
  host.receive(
    wordOf({ nextHops: [far.nextHop], tunnel: { ...offer, isUsedOnLan: true }, version }),
  )
  cluster.advance(5_000)
  assert.deepEqual(routes(host), [`172.16.20.0/22 ${encap.replace('10.9.0.1', far.nextHop.text)}`])
  assert.equal(host.agent.view().routes[0]?.wrapped, 'always-there')
})
