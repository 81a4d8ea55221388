/** Tests how agents get, keep and lose their subnets. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  makeClaim,
  makePool,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]

/** Starts all hosts at the same moment, each connected to each other. */
function together(
  cluster: TestCluster,
  nodes: readonly NodeFixture[],
  options: TestHostOptions = {},
): TestHost[] {
  const hosts = nodes.map((node) => cluster.addHost(node, { hasSeeds: true, ...options }).start())
  cluster.connectAll()
  return hosts
}

const claimsOf = (hosts: readonly TestHost[]) => hosts.flatMap(({ claims }) => claims).sort()

describe('an agent alone', () => {
  it('claims the lowest subnet, and confirms it after the settle time', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    assert.deepEqual(host.claims, ['(172.16.0.0/22)'])
    cluster.advance(599)
    assert.deepEqual(host.claims, ['(172.16.0.0/22)'])
    cluster.advance(1)
    assert.deepEqual(host.claims, ['172.16.0.0/22'])
    assert.deepEqual(
      host.notes('claim-confirmed').map(({ prefix, afterMs }) => [prefix, afterMs]),
      [['172.16.0.0/22', 600]],
    )
  })

  it('sets the gateway only after its confirmed claim was stored and published', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    cluster.advance(1_000)
    const types = host.effects.map(({ type }) => type)
    const confirmed = host.effects.findIndex(
      (effect) => effect.type === 'persist-own' && isConfirmed(effect.own.entry?.body),
    )
    assert.ok(
      host.effects.findIndex(
        (effect) => effect.type === 'reconcile' && effect.resource === 'bridge',
      ) > types.indexOf('publish', confirmed),
    )
    const [{ addresses } = { addresses: [] }] = host.desiredStates('bridge')
    assert.deepEqual(
      addresses.map(({ address, length }) => `${address.text}/${length}`),
      ['172.16.0.1/22'],
    )
  })

  it('has not converged before its containers can get addresses', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    cluster.advance(599)
    host.diskState = 'hung'
    cluster.advance(1_000)
    const { claimed, converged } = host.agent.view().convergence
    assert.deepEqual([claimed, converged], [true, false])
    host.diskState = 'well'
    cluster.advance(1_000)
    assert.ok(host.agent.view().convergence.converged)
  })

  it('claims one subnet of each family', () => {
    const cluster = new TestCluster()
    const pools = [makePool('10.0.0.0/8', 20), makePool('fd00:10::/40', 64)]
    const host = cluster.startHost(a, { pools })
    cluster.advance(1_000)
    // The host's own network is 10.0.0.0/16.
    assert.deepEqual(host.claims, ['10.1.0.0/20', 'fd00:10::/64'])
  })

  it('says that its next hop is missing, and keeps running', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a)
    host.kernel.setLink('eth0', 'down')
    host.start()
    cluster.advance(1_000)
    assert.equal(host.notes('uplink-missing').length, 1)
    assert.deepEqual(host.agent.view().own.nextHops, [])
  })
})

const isConfirmed = (body: unknown): boolean =>
  (body as { claims?: { state: string }[] } | undefined)?.claims?.[0]?.state === 'confirmed'

describe('agents that start one after the other', () => {
  it('number themselves 0, 1, 2', () => {
    const cluster = new TestCluster()
    const hosts = [c, a, b].map((node) => {
      const host = cluster.startHost(node, { hasSeeds: true })
      cluster.connectAll()
      cluster.advance(inVainMs)
      return host
    })
    assert.deepEqual(
      hosts.map(({ claims }) => claims[0]),
      ['172.16.0.0/22', '172.16.4.0/22', '172.16.8.0/22'],
    )
  })
})

/** The first host waits this long for its seeds, in vain. */
const inVainMs = 32_000

describe('agents that start at the same moment', () => {
  for (const count of [2, 3, 16, 40]) {
    it(`get ${count} subnets, the lowest ones, and routes to all others`, () => {
      const cluster = new TestCluster(count)
      const hosts = together(cluster, nodesInIdOrder(count))
      cluster.advance(5_000)
      assert.deepEqual(
        new Set(claimsOf(hosts)),
        new Set(Array.from({ length: count }, (_, index) => subnet(index))),
      )
      for (const { agent, routes } of hosts) {
        assert.equal(routes.length, count - 1)
        assert.ok(agent.view().convergence.claimed && agent.view().convergence.kernelEqual)
      }
      const [first] = hosts
      assert.equal(new Set(hosts.map(({ agent }) => agent.view().root)).size, 1)
      assert.ok(first)
      // Each host publishes once to claim, at most once to yield, and once to confirm.
      const published = hosts.map((host) => host.effectsOfType('publish').length)
      assert.ok(Math.max(...published) <= 5, `published ${Math.max(...published)} times`)
    })
  }

  it('write nothing more once they have settled', () => {
    const cluster = new TestCluster()
    const hosts = together(cluster, nodesInIdOrder(8))
    cluster.advance(5_000)
    const before = hosts.map((host) => [
      host.routeChanges.length,
      host.effectsOfType('publish').length,
    ])
    cluster.advance(60_000)
    const after = hosts.map((host) => [
      host.routeChanges.length,
      host.effectsOfType('publish').length,
    ])
    assert.deepEqual(after, before)
  })
})

const subnet = (index: number) => `172.${16 + (index >> 6)}.${(index & 63) * 4}.0/22`

describe('a tentative claim', () => {
  const rival = (host: TestHost, more: Parameters<typeof makeClaim>[1] = {}) => {
    const node = [testNode(500), testNode(501), testNode(502)].find(({ id }) => id !== host.node.id)
    assert.ok(node)
    return node.signer(makeRecord(node, { claims: [makeClaim('172.16.0.0/22', more)] }))
  }

  it('yields to a confirmed one and continues with the next subnet', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    host.receive(rival(host))
    cluster.advance(2_000)
    assert.deepEqual(host.claims, ['172.16.4.0/22'])
    assert.equal(host.notes('claim-lost').length, 0)
  })

  for (const lostAt of [1, 560, 575, 580, 590, 599]) {
    it(`that is lost ${600 - lostAt} ms before its confirmation is not confirmed`, () => {
      const cluster = new TestCluster()
      const host = cluster.startHost(a)
      cluster.advance(lostAt)
      host.receive(rival(host))
      cluster.advance(2_000)
      assert.deepEqual(host.claims, ['172.16.4.0/22'])
      assert.deepEqual(
        host.notes('claim-confirmed').map(({ prefix }) => prefix),
        ['172.16.4.0/22'],
      )
    })
  }

  it('that wins again after its rival left waits for the settle time from then on', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    cluster.advance(590)
    const rivals = rival(host)
    host.receive(rivals)
    cluster.advance(5)
    const node = testNode(500)
    host.receive(node.signer(makeTombstone(makeRecord(node, { claims: [] }))))
    cluster.advance(400)
    assert.ok(!host.claims.includes('172.16.0.0/22'), 'confirmed by the time before it was lost')
    cluster.advance(2_000)
    assert.equal(host.claims.length, 1)
    assert.match(host.claims[0] ?? '', /^172/)
  })

  it('yields to a new local network', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    host.kernel.putRoute({
      prefix: parsePrefixOrThrow('172.16.0.0/16'),
      metric: 0,
      target: { type: 'other', ifindex: 9, text: '' },
      owned: false,
    })
    cluster.advance(3_000)
    assert.deepEqual(host.claims, ['172.17.0.0/22'])
  })
})

describe('a confirmed claim', () => {
  it('is not lost to a later one, or by the passing of time', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(b)
    cluster.advance(1_000)
    const late = { confirmedAtMs: 1_700_000_000_000 + 90_000 }
    host.receive(a.signer(makeRecord(a, { claims: [makeClaim('172.16.0.0/22', late)] })))
    cluster.advance(3_600_000)
    assert.deepEqual(host.claims, ['172.16.0.0/22'])
    assert.equal(host.notes('claim-lost').length, 0)
  })

  it('that loses to an earlier one after a partition says so, and another subnet is claimed', () => {
    const cluster = new TestCluster()
    const left = cluster.startHost(a)
    const right = cluster.startHost(b)
    cluster.advance(50)
    const third = cluster.startHost(c)
    cluster.advance(2_000)
    assert.deepEqual(claimsOf([left, right, third]), [subnet(0), subnet(0), subnet(0)])
    cluster.connectAll()
    cluster.advance(5_000)
    assert.deepEqual(claimsOf([left, right, third]), [subnet(0), subnet(1), subnet(2)])
    assert.deepEqual(left.claims, [subnet(0)])
    for (const loser of [right, third]) {
      assert.deepEqual(
        loser.notes('claim-lost').map(({ prefix, name }) => [prefix, name]),
        [[subnet(0), a === left.node ? left.node.name : '']],
      )
      const [only] = loser.kernel.dump().addresses.filter(({ ifindex }) => ifindex > 2)
      assert.match(only?.address.text ?? '', /^172[.]16[.][48][.]1$/)
    }
  })
})

describe('a full pool', () => {
  const pools = [makePool('172.16.0.0/23', 24)]

  it('leaves the third of three without a subnet, which says so and takes the first free one', () => {
    const cluster = new TestCluster()
    const hosts = together(cluster, [a, b, c], { pools })
    cluster.advance(5_000)
    const waiting = hosts.filter(({ claims }) => claims.length === 0)
    assert.equal(waiting.length, 1)
    const [last] = waiting as [TestHost]
    assert.equal(last.notes('pool-full').length, 1)
    assert.ok(last.agent.view().problems.some(({ code }) => code === 'pool-full'))
    const leaver = hosts.find((host) => host !== last) as TestHost
    const freed = leaver.claims
    leaver.command({ type: 'leave' })
    cluster.advance(2_000)
    assert.deepEqual(last.claims, freed)
    assert.ok(last.agent.view().problems.every(({ code }) => code !== 'pool-full'))
    assert.equal(last.agent.view().own.claims[0]?.fence, 1)
  })

  it('causes no extra work', () => {
    const cluster = new TestCluster()
    const hosts = together(cluster, [a, b, c, d], { pools })
    cluster.advance(5_000)
    const steps = hosts.map(({ effects }) => effects.length)
    cluster.advance(1_000)
    for (const [index, { effects }] of hosts.entries()) {
      assert.ok(effects.length - (steps[index] ?? 0) < 5)
    }
  })

  it('with one subnet left stays open to newcomers after a losing node died', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(c, { pools, hasSeeds: true })
    const winner = a.signer(makeRecord(a, { pools, claims: [makeClaim('172.16.0.0/24')] }))
    const dead = b.signer(
      makeRecord(b, { pools, claims: [makeClaim('172.16.0.0/24', { state: 'tentative' })] }),
    )
    host.start().receive(winner, dead).push({ type: 'seeds-are-self' })
    cluster.advance(10_000)
    assert.deepEqual(host.claims, ['172.16.1.0/24'])
  })
})

describe('local networks inside the pool', () => {
  const alien = (text: string) => ({
    prefix: parsePrefixOrThrow(text),
    metric: 0,
    target: { type: 'other' as const, ifindex: 9, text: '' },
    owned: false,
  })

  it('are claimed by nobody: docker0 excludes 172.17.0.0/16', () => {
    const cluster = new TestCluster()
    const pools = [makePool('172.16.0.0/12', 16)]
    const host = cluster.addHost(a, { pools })
    host.kernel.putRoute(alien('172.17.0.0/16'))
    host.start()
    cluster.advance(1_000)
    const other = cluster.startHost(b, { pools, hasSeeds: true })
    const third = cluster.startHost(c, { pools, hasSeeds: true })
    cluster.connectAll()
    cluster.advance(5_000)
    assert.deepEqual(
      host.agent.view().own.exclusions.map(({ text }) => text),
      ['172.17.0.0/16'],
    )
    assert.deepEqual(claimsOf([host, other, third]), [
      '172.16.0.0/16',
      '172.18.0.0/16',
      '172.19.0.0/16',
    ])
  })

  it('that are a default route or the whole pool exclude nothing', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a)
    for (const text of ['0.0.0.0/0', '172.16.0.0/12', '172.0.0.0/8'])
      host.kernel.putRoute(alien(text))
    host.start()
    cluster.advance(1_000)
    assert.deepEqual(host.claims, [subnet(0)])
    assert.deepEqual(host.agent.view().own.exclusions, [])
  })

  it('that cover most of it leave the rest, also if a member excludes that', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a)
    for (const text of ['172.16.0.0/13', '172.24.0.0/14']) host.kernel.putRoute(alien(text))
    host.start()
    cluster.advance(2_000)
    assert.deepEqual(host.claims, ['172.28.0.0/22'])
    assert.deepEqual(host.agent.view().problems, [])
    // Leaves only the first subnet, which lies in a network of the host.
    const exclusions = Array.from({ length: 10 }, (_, bit) =>
      parsePrefixOrThrow(subnet(2 ** bit).replace('/22', `/${22 - bit}`)),
    )
    host.receive(testNode(60).signer(makeRecord(testNode(60), { exclusions })))
    const other = cluster.startHost(b, { hasSeeds: true })
    cluster.connectAll()
    cluster.advance(2_000)
    assert.deepEqual(other.claims, ['172.28.4.0/22'])
  })

  it('that cover all of it are reported, and leave this node without a subnet', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a)
    host.kernel.putRoute(alien('172.16.0.0/13'))
    host.kernel.putRoute(alien('172.24.0.0/13'))
    host.start()
    cluster.advance(5_000)
    assert.deepEqual(host.claims, [])
    assert.equal(host.notes('exclusions-too-broad').length, 1)
    assert.ok(host.agent.view().problems.some(({ code }) => code === 'exclusions-too-broad'))
    const other = cluster.startHost(b, { hasSeeds: true })
    cluster.connectAll()
    cluster.advance(2_000)
    assert.deepEqual(other.claims, [subnet(0)], 'others heed nothing of it')
    const ignored = () =>
      other.agent
        .view()
        .problems.flatMap((note) => (note.code === 'exclusions-ignored' ? [note] : []))
    assert.deepEqual(
      ignored().map(({ node, via }) => [node, via]),
      [[a.id, a.nextHop.text]],
    )
    host.kernel.removeRoute(alien('172.16.0.0/13'))
    cluster.advance(5_000)
    assert.deepEqual(host.claims, [subnet(1)])
    assert.deepEqual(host.agent.view().problems, [])
    assert.deepEqual(ignored(), [])
  })

  it('that leave nobody a choice are overridden, and their hosts are named', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    host.receive(
      ...['172.16.0.0/13', '172.24.0.0/13'].map((half, index) => {
        const node = testNode(60 + index)
        return node.signer(makeRecord(node, { exclusions: [parsePrefixOrThrow(half)] }))
      }),
    )
    cluster.advance(1_000)
    const other = cluster.startHost(b, { hasSeeds: true })
    cluster.connectAll()
    cluster.advance(2_000)
    assert.equal(other.claims.length, 1)
    const [note] = other.notes('exclusions-overridden')
    assert.deepEqual([note?.prefix, note?.names], [other.claims[0], testNode(60).name])
    assert.ok(other.agent.view().problems.some(({ code }) => code === 'exclusions-overridden'))
  })
})

describe('nodes with different pools', () => {
  it('say so, and work if their claims do not overlap', () => {
    const cluster = new TestCluster()
    const wide = cluster.startHost(a)
    cluster.advance(1_000)
    const other = cluster
      .addHost(b, { hasSeeds: true, pools: [makePool('172.16.0.0/12', 20)] })
      .start()
    cluster.connectAll()
    cluster.advance(3_000)
    assert.deepEqual(wide.claims, ['172.16.0.0/22'])
    assert.deepEqual(other.claims, ['172.16.16.0/20'])
    for (const host of [wide, other]) {
      assert.ok(host.agent.view().problems.some(({ code }) => code === 'pool-mismatch'))
      assert.equal(host.routes.length, 1)
    }
  })
})

describe('the networks that other nodes exclude', () => {
  const small = makePool('172.16.0.0/20', 22)
  const excluding = (node: NodeFixture, ...exclusions: string[]) =>
    node.signer(makeRecord(node, { claims: [], exclusions: exclusions.map(parsePrefixOrThrow) }))

  it('are avoided if there is a choice, but keep nobody out of the last subnets', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { pools: [small] }).start()
    host.receive(excluding(b, '172.16.0.0/21'), excluding(c, '172.16.8.0/22'))
    cluster.advance(3_000)
    assert.deepEqual(host.claims, ['172.16.12.0/22'])
    const next = cluster.addHost(testNode(7), { pools: [small], hasSeeds: true }).start()
    cluster.connectAll()
    cluster.advance(5_000)
    assert.deepEqual(next.claims, ['172.16.0.0/22'], 'nothing else is left')
  })

  it('cannot take a subnet away by the pool that a record names', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    cluster.advance(3_000)
    const held = host.claims
    const half = makePool('128.0.0.0/1', 2)
    const claims = [makeClaim('128.0.0.0/2', { used: true, confirmedAtMs: 1 })]
    host.receive(b.signer(makeRecord(b, { pools: [half], claims })))
    cluster.advance(5_000)
    assert.deepEqual(host.claims, held)
    const late = cluster.addHost(testNode(7), { hasSeeds: true }).start()
    cluster.connectAll()
    cluster.advance(5_000)
    assert.deepEqual(late.claims, ['172.16.4.0/22'])
  })
})

it('a host whose clock was never set takes no confirmed subnet from another, and says so', () => {
  const cluster = new TestCluster()
  const stray = cluster.startHost(a, { wallOffsetMs: 0 })
  const other = cluster.startHost(b)
  cluster.advance(5_000)
  assert.deepEqual([stray.claims, other.claims], [[subnet(0)], [subnet(0)]])
  cluster.connectAll()
  cluster.advance(5_000)
  assert.deepEqual([stray.claims, other.claims], [[subnet(1)], [subnet(0)]])
  for (const host of [stray, other]) {
    assert.ok(host.agent.view().problems.some(({ code }) => code === 'clock-unset'))
  }
})

it('a host whose clock is ten years behind is told so, as are its peers, and uses their time for its claim', () => {
  const cluster = new TestCluster()
  const tenYears = 10 * 31_536_000_000
  const hosts = [a, b, c].map((node) => cluster.startHost(node))
  cluster.connectAll()
  cluster.advance(5_000)
  const stray = cluster.addHost(testNode(40), {
    hasSeeds: true,
    wallOffsetMs: 1_700_000_000_000 - tenYears,
  })
  stray.start()
  cluster.connectAll()
  cluster.advance(5_000)
  const skews = (host: TestHost) =>
    host.agent
      .view()
      .problems.flatMap((note) => (note.code === 'clock-skew' ? [[note.node, note.aheadMs]] : []))
  assert.deepEqual(skews(stray), [[undefined, -tenYears]])
  for (const host of hosts) assert.deepEqual(skews(host), [[stray.node.id, -tenYears]])
  const [claim] = stray.agent.view().own.claims
  assert.ok(claim && claim.confirmedAtMs > 1_700_000_000_000, `${claim?.confirmedAtMs}`)
})
