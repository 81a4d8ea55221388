/** Tests how two agents find, measure and keep a path between their hosts. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { canExchangePackets } from '../../../simulations/sim/traffic.ts'
import type { UnderlayConditions } from '../../../simulations/sim/underlay.ts'
import { address } from '../../../src/core/ip/address.ts'
import { tunnelGuardTable } from '../../../src/core/kernel/tables/tunnel-guard.ts'
import { type NodeRecord, recordUnlessTombstone } from '../../../src/core/records/record.ts'
import type { Effect } from '../../../src/core/vocabulary/effect.ts'
import { describe as describeNote } from '../../all-features.ts'
import { makeLeaseRequest } from '../addresses/allocator-fixture.ts'
import {
  defaultPool,
  makeClaim,
  makeRecord,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const tunnel = { device: 'starling-x', id: 83, port: 4790, isUsedOnLan: false }
const behindRouter = { address: parseAddressOrThrow('10.9.0.1') }

/** The conditions and options are those of the second host. */
function pair(conditions: UnderlayConditions = {}, options: TestHostOptions = {}) {
  const cluster = new TestCluster()
  const a = cluster.startHost(testNode(1), { tunnel })
  cluster.advance(1_000)
  const b = cluster.startHost(testNode(2), { tunnel, hasSeeds: true, ...options })
  b.kernel.conditions = conditions
  cluster.connect(a, b)
  cluster.advance(10_000)
  const container = ({ kernel, claims }: TestHost) => ({
    kernel,
    address: address(4, parsePrefixOrThrow(claims[0] ?? '').first + 9n),
  })
  const passes = () => canExchangePackets(container(a), container(b))
  /** Lets time pass, in which containers must reach each other throughout. */
  const keepsPassing = (forMs: number): void => {
    for (let at = 0; at < forMs; at += 50) {
      cluster.advance(50)
      assert.ok(passes(), `after ${at} ms`)
    }
  }
  const assertBoth = (expected: string) =>
    assert.deepEqual([a, b].map(pathText), [expected, expected])
  return { cluster, a, b, passes, keepsPassing, assertBoth }
}

const pathOf = (host: TestHost) => host.agent.view().routes[0]?.path

function pathText(host: TestHost): string {
  const { kind, mtu, state } = pathOf(host) ?? {}
  return [kind, mtu, state, ...host.agent.view().problems.map(({ code }) => code)].join(' ')
}

const fixOf = (host: TestHost): string =>
  host.agent
    .view()
    .problems.map((problem) => describeNote(problem).fix)
    .join()

it('a silent path stays a problem on both hosts while one agent is behind', () => {
  const { cluster, a, b } = pair()
  b.kernel.conditions = { lossRate: 1 }
  cluster.advance(30_000)
  const silent = pathText(a)
  assert.match(silent, /silent path-silent/)
  for (let at = 0; at < 60_000; at += 500) {
    b.push({ type: 'starved' })
    cluster.advance(500)
    assert.equal(pathText(a), silent)
  }
  assert.match(pathText(b), /path-silent/)
})

it('two hosts have not both converged before both know the MTU, although one was starved at first', () => {
  const cluster = new TestCluster()
  const a = cluster.startHost(testNode(1))
  cluster.advance(3_000)
  const b = cluster.startHost(testNode(2), { hasSeeds: true })
  b.kernel.conditions = { mtu: 1_400 }
  cluster.connect(a, b)
  b.push({ type: 'starved' })
  const haveConverged = () => [a, b].every(({ agent }) => agent.view().convergence.converged)
  for (let at = 0; at < 15_000 && !haveConverged(); at += 50) cluster.advance(50)
  assert.ok(haveConverged())
  assert.deepEqual([a, b].map(pathText), ['direct 1400 works', 'direct 1400 works'])
})

it('an agent reports its path again if the other one has found another candidate working', () => {
  const { cluster, a, b } = pair()
  const reportsAfter = (candidate: string): number => {
    const before = a.effects.length
    const message = {
      type: 'path',
      step: 'works',
      family: 4,
      test: 1,
      mtu: 1500,
      candidate,
    } as const
    a.push({ type: 'sync-received', peer: b.node.id, message })
    cluster.advance(20_000)
    return a.effects
      .slice(before)
      .filter(
        (one) => one.type === 'send' && one.message.type === 'path' && one.message.step === 'works',
      ).length
  }
  assert.equal(reportsAfter('direct'), 0)
  assert.equal(reportsAfter('10.0.0.1 10.0.0.2'), 1)
})

describe('a path that works', () => {
  it('is tested without a tunnel, a write or a message', () => {
    const { cluster, a, assertBoth } = pair()
    const before = a.effects.length
    cluster.advance(60_000)
    assertBoth('direct 1500 works')
    assert.deepEqual(a.desiredStates(tunnelGuardTable).filter(Boolean), [])
    const isOfPaths = (effect: Effect) =>
      effect.type === 'send' ? effect.message.type === 'path' : /probes|apply/.test(effect.type)
    assert.deepEqual(
      a.effects
        .slice(before)
        .filter(isOfPaths)
        .map(({ type }) => type),
      Array(15).fill('send-probes'),
    )
  })

  it('is direct again without a trial after the uplink was down', () => {
    const { cluster, a, assertBoth } = pair()
    a.kernel.setLink('eth0', 'down')
    cluster.advance(1_000)
    const before = a.effects.length
    a.kernel.setLink('eth0', 'up')
    cluster.advance(10_000)
    assertBoth('direct 1500 works')
    const written = a.effects
      .slice(before)
      .flatMap((effect) => (effect.type === 'apply-routes' ? effect.changes : []))
    assert.deepEqual([...new Set(written.map(({ key }) => key.prefix.length))], [22])
  })

  it('gets its share of the routine tests while others cannot start', () => {
    const cluster = new TestCluster()
    const pools = [defaultPool, { prefix: parsePrefixOrThrow('fd00:10::/63'), subnetLength: 64 }]
    const hosts = [1, 2, 3, 4, 5].map((n) => {
      const host = cluster.addHost(testNode(n), { tunnel, pools, hasSeeds: n > 1 })
      host.kernel.addAddress({
        ifindex: 2,
        address: parseAddressOrThrow(`fd00:a::${n}`),
        length: 64,
      })
      host.start()
      cluster.connectAll()
      cluster.advance(3_000)
      return host
    })
    const last = hosts[4] as TestHost
    assert.equal(last.claims.length, 1)
    cluster.advance(30_000)
    const before = last.effects.length
    cluster.advance(160_000)
    const probes = last.effects.slice(before).filter((effect) => effect.type === 'send-probes')
    assert.deepEqual(
      hosts.slice(0, 4).map(({ node }) => probes.filter((one) => one.node === node.id).length),
      [10, 10, 10, 10],
    )
  })

  it('is tested through firewalls that let in only replies', () => {
    const { cluster, a, b, assertBoth } = pair({ acceptsOnlyReplies: true }, behindRouter)
    a.kernel.conditions = { acceptsOnlyReplies: true }
    b.restart()
    cluster.connect(a, b)
    cluster.advance(120_000)
    assertBoth('vxlan 1450 works')
  })

  it('does not change in six hours of 10 % loss', () => {
    const { cluster, a, b, assertBoth } = pair({ lossRate: 0.1 })
    a.kernel.conditions = { lossRate: 0.1 }
    const { routeWrites } = a.kernel
    for (let hour = 0; hour < 12; hour += 1) cluster.advance(1_800_000)
    assertBoth('direct 1500 works')
    assert.equal(a.kernel.routeWrites, routeWrites)
    assert.deepEqual(b.notes('path-changed'), [])
  })

  it('is untested, and stays, while the other agent is stopped', () => {
    const { a, b, keepsPassing } = pair({ dropsPoolSources: true })
    b.kill()
    keepsPassing(60_000)
    assert.equal(pathOf(a)?.untested, 'agent-down')
    assert.equal(pathText(a), 'vxlan 1450 untested node-down')
  })

  it('is untested if one host has no bridge', () => {
    const { a, assertBoth } = pair({}, { bridge: '' })
    assertBoth('direct 1500 untested')
    assert.ok(a.agent.view().convergence.converged)
  })

  it('is untested, and a problem there, while one host may not send probes', () => {
    const { cluster, a, b, assertBoth } = pair()
    b.failingAdapters.add('probes')
    b.kernel.conditions = { dropsPoolSources: true }
    cluster.advance(100_000)
    assert.deepEqual([a, b].map(pathText), [
      'direct 1500 untested',
      'direct 1500 untested probes-blocked',
    ])
    assert.equal(b.notes('probes-blocked').length, 1)
    b.failingAdapters.clear()
    cluster.advance(10_000)
    assertBoth('vxlan 1450 works')
  })

  it('is tested by a host that could not send probes as soon as the other one asks', () => {
    const { cluster, a, b } = pair()
    b.failingAdapters.add('probes')
    const blocked = () => b.problems('probes-blocked').length
    cluster.advance(20_000)
    // The next routine test is then seconds away.
    const probes = b.effectsOfType('send-probes').length
    while (b.effectsOfType('send-probes').length === probes) cluster.advance(100)
    cluster.advance(1_000)
    assert.equal(blocked(), 1)
    b.failingAdapters.clear()
    const asked = { type: 'path', step: 'check', family: 4, test: 1, mtu: 1500 } as const
    b.push({ type: 'sync-received', peer: a.node.id, message: { ...asked, candidate: 'direct' } })
    cluster.advance(500)
    assert.equal(blocked(), 0)
  })

  it('causes no questions while neither host may send probes', () => {
    const { cluster, a, b } = pair()
    for (const host of [a, b]) host.failingAdapters.add('probes')
    cluster.advance(10_000)
    const sent = () =>
      [a, b]
        .flatMap((host) => host.effectsOfType('send'))
        .filter(({ message }) => message.type === 'path').length
    const before = sent()
    cluster.advance(100_000)
    assert.equal(sent(), before)
  })

  for (const type of ['probes-overrun', 'starved'] as const) {
    it(`stays, and is a problem there, while one agent is behind: ${type}`, () => {
      const { cluster, a, b, assertBoth } = pair()
      b.kernel.conditions = { dropsPoolSources: true }
      const probes = b.effectsOfType('send-probes').length
      for (let at = 0; at < 60_000; at += 500) {
        b.push({ type })
        cluster.advance(500)
      }
      assert.deepEqual([a, b].map(pathText), [
        'direct 1500 untested',
        'direct 1500 works probes-overrun',
      ])
      assert.equal(b.effectsOfType('send-probes').length, probes)
      assert.equal(b.notes('probes-overrun').length, 1)
      assert.deepEqual(
        [a, b].flatMap((host) => host.notes('path-silent')),
        [],
      )
      cluster.advance(15_000)
      assertBoth('vxlan 1450 works')
    })
  }

  it('is known to work again as soon as the other agent has caught up', () => {
    const { cluster, a, b } = pair()
    b.push({ type: 'starved' })
    a.kernel.conditions = { lossRate: 1 }
    for (let at = 0; pathText(a) !== 'direct 1500 untested'; at += 1) {
      assert.ok(at < 100)
      b.push({ type: 'starved' })
      cluster.advance(100)
    }
    a.kernel.conditions = {}
    const before = b.effects.length
    cluster.advance(10_000)
    const isWorks = (effect: Effect) =>
      effect.type === 'send' && effect.message.type === 'path' && effect.message.step === 'works'
    assert.equal(b.effects.slice(before).filter(isWorks).length, 1)
    assert.equal(pathText(a), 'direct 1500 works')
  })

  it('is not tested from a gateway that the kernel does not have yet', () => {
    const cluster = new TestCluster()
    const a = cluster.startHost(testNode(1), { tunnel })
    cluster.advance(1_000)
    const b = cluster.startHost(testNode(2), { tunnel, hasSeeds: true })
    b.failingAdapters.add('bridge')
    cluster.connect(a, b)
    cluster.advance(5_000)
    assert.deepEqual(b.effectsOfType('send-probes'), [])
    assert.equal(pathText(a), 'direct 1500 untested')
    b.failingAdapters.clear()
    cluster.advance(10_000)
    assert.deepEqual([a, b].map(pathText), ['direct 1500 works', 'direct 1500 works'])
  })

  it('is no problem if the socket overflows now and then', () => {
    const { cluster, b, assertBoth } = pair()
    for (const pauseMs of [3_000, 3_000, 11_000, 3_000, 11_000]) {
      b.push({ type: 'probes-overrun' })
      cluster.advance(pauseMs)
    }
    assertBoth('direct 1500 works')
    assert.deepEqual(b.notes('probes-overrun'), [])
  })

  it('carries the traffic until the tunnel answers, if one host says always', () => {
    const { cluster, a, b, keepsPassing, assertBoth } = pair({ blocksIpv4: true })
    b.restart({ tunnel: { ...tunnel, isUsedOnLan: true } })
    cluster.connect(a, b)
    keepsPassing(10_000)
    b.kernel.conditions = {}
    keepsPassing(30_000)
    assertBoth('vxlan 1450 works')
  })
})

describe('a network that drops pool addresses', () => {
  it('is crossed by the tunnel within 10 s, and directly again once that works', () => {
    const { cluster, a, b, keepsPassing, assertBoth } = pair()
    b.kernel.conditions = { dropsPoolSources: true }
    cluster.advance(10_000)
    assertBoth('vxlan 1450 works')
    assert.equal(pathOf(a)?.wrapped, 'direct-silent')
    keepsPassing(120_000)
    b.kernel.conditions = {}
    keepsPassing(70_000)
    assertBoth('direct 1500 works')
    assert.equal(a.notes('path-changed').length, 2)
    assert.deepEqual([a.notes('path-silent'), a.kernel.linkIndex('starling-x')], [[], undefined])
  })

  it('is not called converged before packets pass', () => {
    const cluster = new TestCluster()
    const [a, b] = [1, 2].map((number) => cluster.startHost(testNode(number), { tunnel })) as [
      TestHost,
      TestHost,
    ]
    b.kernel.conditions = { dropsPoolSources: true }
    cluster.connect(a, b)
    for (let step = 0; step < 200; step += 1) {
      cluster.advance(50)
      if (pathOf(a)?.kind === 'direct') assert.ok(!a.agent.view().convergence.converged)
    }
    assert.ok(a.agent.view().convergence.converged)
  })

  it('is a problem without a tunnel, until you remove its state', () => {
    const { cluster, a, b, assertBoth } = pair({ dropsPoolSources: true }, {
      tunnel: undefined,
    } as never)
    assertBoth('direct 1500 silent path-silent')
    assert.match(fixOf(a), /--tunnel cross-subnet/)
    b.kernel.conditions = {}
    cluster.advance(5_000)
    assertBoth('direct 1500 works')
  })

  it('names the reason for having no tunnel, instead of advising one', () => {
    const { a } = pair({ dropsPoolSources: true }, { tunnel: { ...tunnel, port: 4791 } })
    assert.match(fixOf(a), /set tunnelPort to the same number/)
  })

  it('keeps the direct route if the tunnel is silent too', () => {
    const { a, assertBoth } = pair({ dropsPoolSources: true, blocksIpv4: true })
    assertBoth('direct 1500 silent path-silent')
    assert.match(fixOf(a), /UDP port 4790/)
  })

  it('loses no packet while both agents restart', () => {
    const { cluster, a, b, keepsPassing, assertBoth } = pair({ dropsPoolSources: true, mtu: 1_400 })
    for (const host of [a, b]) host.restart()
    cluster.connect(a, b)
    keepsPassing(20_000)
    assertBoth('vxlan 1364 works')
  })

  it('is crossed again after one host has lost its choice in a reboot', () => {
    const { cluster, a, b, passes, assertBoth } = pair({ dropsPoolSources: true })
    b.kill()
    b.kernel.removeLink('starling-x')
    b.restart()
    cluster.connect(a, b)
    cluster.advance(10_000)
    assertBoth('vxlan 1450 works')
    assert.ok(passes())
  })
})

describe('a silent tunnel', () => {
  it('is reported with its port, and keeps its route', () => {
    const { cluster, a, b, assertBoth } = pair({}, behindRouter)
    const { routeWrites } = a.kernel
    b.kernel.conditions = { blocksIpv4: true }
    cluster.advance(11_000)
    assertBoth('vxlan 1450 silent route-off-link')
    assert.match(fixOf(a), /UDP port 4790/)
    b.kernel.conditions = {}
    cluster.advance(5_000)
    assertBoth('vxlan 1450 works')
    assert.equal(a.kernel.routeWrites, routeWrites)
  })

  it('to a host behind NAT makes both hosts suggest its public address', () => {
    const { cluster, a, b } = pair({ blocksIpv4: true }, behindRouter)
    a.push({ type: 'peer-connected', peer: b.node.id, address: '203.0.113.7:41000' })
    cluster.advance(30_000)
    assert.match(fixOf(a), /--public-address 203.0.113.7 on that host/)
    assert.match(fixOf(b), /--public-address 203.0.113.7 on this host/)
  })
})

describe('the MTU', () => {
  for (const mtu of [600, 1_281, 1_400, 1_499]) {
    it(`is measured to the byte despite loss, and rises again: ${mtu}`, () => {
      const { cluster, b, keepsPassing, assertBoth } = pair({ mtu, lossRate: 0.1 })
      assertBoth(`direct ${mtu} works`)
      keepsPassing(60_000)
      b.kernel.conditions = {}
      cluster.advance(65_000)
      assertBoth('direct 1500 works')
    })
  }

  it('follows the interface of either host', () => {
    const { cluster, b, assertBoth } = pair({}, behindRouter)
    b.kernel.setMtu('eth0', 1_400)
    cluster.advance(1_000)
    assertBoth('vxlan 1350 works')
  })

  it('of the setting overrides the measurement, and is a problem if it is too high', () => {
    const { cluster, b } = pair({}, { mtu: 1_400 })
    assert.equal(pathText(b), 'direct 1400 works')
    b.kernel.conditions = { mtu: 1_300 }
    cluster.advance(10_000)
    assert.equal(pathText(b), 'direct 1400 works path-mtu')
    assert.match(fixOf(b), /--mtu 1300/)
    b.kernel.conditions = {}
    cluster.advance(10_000)
    assert.equal(pathText(b), 'direct 1400 works')
  })

  it('changes without a moment in which the subnet has no route', () => {
    const { a, b } = pair({ mtu: 1_400 })
    const writes = a.routeChanges.filter(({ key }) => key.prefix.text === b.claims[0])
    assert.deepEqual(
      writes.map(({ type, key }) => `${type} ${key.metric}`),
      ['add 0', 'add 1', 'remove 0', 'add 0', 'remove 1'],
    )
  })
})

describe('a path between a host that keeps the gateway of a lost subnet and its holder', () => {
  function merged() {
    const cluster = new TestCluster()
    const [a, b] = [1, 2].map((n) => cluster.startHost(testNode(n), { tunnel })) as [
      TestHost,
      TestHost,
    ]
    cluster.advance(6_000)
    for (const [at, host] of [a, b].entries())
      host.command({
        type: 'allocate',
        request: makeLeaseRequest('old', { addresses: [`172.16.0.2${at}`] }),
      })
    cluster.advance(1_000)
    cluster.connect(a, b)
    cluster.advance(20_000)
    assert.ok([a, b].every(({ kernel }) => kernel.hasAddress(parseAddressOrThrow('172.16.0.1'))))
    return { cluster, a, b, texts: () => [a, b].map(pathText) }
  }

  it('is checked, measured and moved like any other', () => {
    const { cluster, b, texts } = merged()
    for (const [conditions, expected] of [
      [{}, 'direct 1500 works'],
      [{ mtu: 1_400 }, 'direct 1400 works'],
      [{ dropsPoolSources: true }, 'vxlan 1450 works'],
      [{}, 'direct 1500 works'],
    ] as const) {
      b.kernel.conditions = conditions
      cluster.advance(150_000)
      assert.deepEqual(texts(), [expected, expected])
    }
  })

  it('is not called silent while one agent has not noticed the shared gateway', () => {
    for (const at of [0, 1]) {
      const { cluster, a, b } = merged()
      const [host, unaware] = at === 0 ? [a, b] : [b, a]
      unaware.probes = undefined
      const push = host.push.bind(host)
      host.push = (event) => {
        if (event.type !== 'sync-received' || event.message.type !== 'path') return push(event)
        const { sharesGateway: _, ...message } = event.message
        return push({ ...event, message })
      }
      cluster.advance(120_000)
      assert.equal(pathText(host), 'direct 1500 untested')
    }
  })
})

describe('a path that needed a tunnel, to a host that returns to a large cluster', () => {
  /** The hosts are not connected, and each has dozens of other paths for its routine. */
  function returned() {
    const { cluster, a, b } = pair({ dropsPoolSources: true })
    const { paths } = b.agent.view().own
    assert.ok(paths)
    const claims = (n: number) => [makeClaim(`172.17.${4 * n}.0/22`)]
    const seal = (n: number, more: Partial<NodeRecord> = {}) =>
      testNode(n).signer(
        makeRecord(testNode(n), { addresses: [], paths, claims: claims(n), ...more }),
      )
    cluster.disconnect(a, b)
    a.receive(...Array.from({ length: 40 }, (_, at) => seal(10 + at)))
    const { incarnation } = b.agent.view().own.version
    const down = [{ node: b.node.id, incarnation, observer: 1, state: 'host-down' }] as const
    for (const [at, observed] of [down, []].entries()) {
      a.receive(
        ...[10, 11].map((n) => seal(n, { observed, version: { incarnation: 1, seqno: 2 + at } })),
      )
      cluster.settle()
    }
    assert.equal(pathOf(a)?.kind, 'direct')
    b.probes = undefined
    const sent = () => a.effectsOfType('send-probes').filter(({ node }) => node === b.node.id)
    const checks = () => new Set(sent().map(({ test }) => test)).size
    return { cluster, probes: () => sent().length, checks }
  }

  it('is checked soon, and again while its agent does not take part', () => {
    const { cluster, probes } = returned()
    for (const withinMs of [5_000, 40_000, 40_000]) {
      const before = probes()
      cluster.advance(withinMs)
      assert.ok(probes() > before, `${withinMs}`)
      cluster.advance(8_000)
    }
  })

  it('is left to the routine if its agent never takes part', () => {
    const { cluster, checks } = returned()
    cluster.advance(400_000)
    const before = checks()
    cluster.advance(300_000)
    // The routine returns to each of 41 paths after 164 s.
    assert.ok(checks() - before <= 2, `${checks() - before} checks`)
  })
})

it('a newcomer that is slow to write its gateway causes no silence, and is tested once it has it', () => {
  const cluster = new TestCluster()
  const a = cluster.startHost(testNode(1), { tunnel })
  cluster.advance(1_000)
  const b = cluster.startHost(testNode(2), { tunnel, hasSeeds: true })
  cluster.connect(a, b)
  while (b.routes.length === 0) for (const host of [a, b]) host.processPendingEvents()
  b.isKernelStalled = true
  cluster.advance(30_000)
  assert.deepEqual([pathText(a), a.notes('path-silent')], ['direct 1500 untested', []])
  b.isKernelStalled = false
  cluster.advance(2_000)
  assert.deepEqual([a, b].map(pathText), ['direct 1500 works', 'direct 1500 works'])
})

it('a trial follows the other host to its new address', () => {
  const { cluster, a, b } = pair({ dropsPoolSources: true })
  const record = recordUnlessTombstone(b.stored.own.entry)
  assert.ok(record)
  b.kill()
  const ask = (step: 'try' | 'check') => {
    const message = {
      type: 'path',
      step,
      family: 4,
      candidate: 'direct',
      test: 1,
      mtu: 1500,
    } as const
    a.push({ type: 'sync-received', peer: b.node.id, message })
    cluster.settle()
  }
  ask('try')
  const moved = address(4, b.address.value + 1n)
  const version = { incarnation: record.version.incarnation + 1, seqno: 1 }
  a.receive(b.node.signer({ ...record, version, nextHops: [moved] }))
  cluster.settle()
  // The result of the trial was lost, and this question implies it.
  ask('check')
  assert.deepEqual(a.routes, [`${b.claims[0]} via ${moved.text}`])
})
