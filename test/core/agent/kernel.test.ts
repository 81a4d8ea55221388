/** Tests how an agent keeps its routes right while other programs change them. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { KernelRoute, RouteTarget } from '../../../src/core/kernel/route.ts'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import type { KernelEvent } from '../../../src/ports/kernel.ts'
import { describe as describeNote } from '../../all-features.ts'
import {
  defaultPool,
  makeClaim,
  makeRecord,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

const [a] = nodesInIdOrder(1) as [NodeFixture]
const other = testNode(300)
const theirs = parsePrefixOrThrow('172.16.20.0/22')
const key = { prefix: theirs, metric: 0 }
/** Doubts are resolved within this time. */
const doubtMs = 500
const installed = [`172.16.20.0/22 via ${other.nextHop.text}`]

const subnetOf = (
  node: NodeFixture,
  text: string,
  more: Partial<Parameters<typeof makeRecord>[1]> = {},
) => node.signer(makeRecord(node, { claims: [makeClaim(text)], ...more }))

const ours: RouteTarget = { type: 'via', nextHop: other.nextHop, ifindex: 2 }
const elsewhere: RouteTarget = { type: 'other', ifindex: 7, text: '' }

const alien = (text: string, target: RouteTarget = elsewhere): KernelRoute => ({
  prefix: parsePrefixOrThrow(text),
  metric: 0,
  target,
  owned: false,
})

/** Returns a host with its own subnet, which knows one other node. */
function settled(
  options: TestHostOptions = {},
  more: readonly string[] = [],
): { cluster: TestCluster; host: TestHost } {
  const cluster = new TestCluster()
  const host = cluster.startHost(a, options)
  host.receive(subnetOf(other, theirs.text))
  cluster.advance(2_000)
  assert.deepEqual(host.routes, [...installed, ...more].sort())
  return { cluster, host }
}

const stateOf = (host: TestHost, prefix = theirs.text) =>
  host.agent.view().routes.find((route) => route.prefix.text === prefix)?.state

it('a host without a subnet forwards once it announces a prefix', () => {
  const cluster = new TestCluster()
  const host = cluster.startHost(a, { timing: { settleMs: 60_000 } })
  cluster.advance(5_000)
  assert.equal(host.desiredStates('forwarding').length, 0)
  host.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
  cluster.advance(1_000)
  assert.equal(host.desiredStates('forwarding').length, 1)
})

describe('forwarding that cannot be switched on', () => {
  it('is tried less and less often, and the problem ends once it works', () => {
    const { cluster, host } = settled()
    const isOff = () => host.agent.view().problems.some(({ code }) => code === 'forwarding-off')
    host.kernel.forwardingError = 'net.ipv4.ip_forward cannot be set to 1 (EMFILE)'
    host.kernel.switchForwardingOff()
    cluster.advance(60_000)
    assert.deepEqual([isOff(), host.kernel.isForwarding], [true, false])
    const tries = () => host.desiredStates('forwarding').length
    const before = tries()
    cluster.advance(24_000)
    assert.equal(tries() - before, 3)
    host.kernel.forwardingError = undefined
    cluster.advance(8_000)
    assert.deepEqual([isOff(), host.kernel.isForwarding], [false, true])
  })
})

describe('unclaimed parts of the pool, if refused,', () => {
  const pool = defaultPool.prefix.text
  const refusal = { prefix: defaultPool.prefix, metric: 0xff00_0000 }
  const refusing = () => settled({ refusesUnclaimed: true }, [pool])

  it('are unreachable, behind every other route to the pool, and count as no problem', () => {
    const { host } = refusing()
    assert.deepEqual(
      host.kernel.routes.find(({ prefix }) => prefix.text === pool)?.metric,
      0xff00_0000,
    )
    assert.equal(host.agent.view().convergence.converged, true)
    assert.equal(stateOf(host, pool), undefined)
  })

  it('are refused again after somebody deletes that route', () => {
    const { cluster, host } = refusing()
    host.kernel.removeRoute(refusal)
    cluster.settle()
    assert.ok(host.routes.includes(pool))
  })

  it('are left to other routes after a purge', () => {
    const { cluster, host } = refusing()
    host.command({ type: 'purge' })
    cluster.settle()
    assert.deepEqual(host.routes, [])
  })

  it('are not refused without the setting, which also removes an old route', () => {
    const { cluster, host } = refusing()
    host.restart({ refusesUnclaimed: false }).start()
    cluster.advance(40_000)
    assert.ok(!host.routes.includes(pool))
  })
})

describe('an owned route', () => {
  it('is restored at once after somebody deletes it, which is reported once', () => {
    const { cluster, host } = settled()
    host.kernel.removeRoute(key)
    cluster.settle()
    assert.deepEqual(host.routes, installed)
    assert.deepEqual(
      host.notes('route-drifted').map(({ prefix, by, more }) => [prefix, by, more]),
      [[theirs.text, 'removed', 0]],
    )
  })

  it('is noticed even if it is deleted before the agent knows that it was written', () => {
    const { cluster, host } = settled()
    host.kernel.removeRoute(key)
    host.isKernelStalled = true
    cluster.settle()
    host.pushKernelChanges({ type: 'route-removed', route: { ...key, target: ours, owned: true } })
    cluster.settle()
    host.isKernelStalled = false
    cluster.settle()
    assert.deepEqual(host.routes, installed)
    assert.deepEqual(
      host.notes('route-drifted').map(({ by }) => by),
      ['removed', 'removed'],
    )
  })

  it('is corrected when somebody changes its next hop', () => {
    const { cluster, host } = settled()
    host.kernel.putRoute({
      ...key,
      target: { ...ours, nextHop: parseAddressOrThrow('10.0.9.9') },
      owned: true,
    })
    cluster.settle()
    assert.deepEqual(host.routes, installed)
    assert.deepEqual(
      host.notes('route-drifted').map(({ by }) => by),
      ['changed'],
    )
  })

  it('gets its new next hop when its node moves', () => {
    const { cluster, host } = settled()
    const version = { incarnation: 1, seqno: 2 }
    host.receive(
      subnetOf(other, theirs.text, { version, nextHops: [parseAddressOrThrow('10.0.7.7')] }),
    )
    cluster.settle()
    assert.deepEqual(host.routes, ['172.16.20.0/22 via 10.0.7.7'])
    assert.deepEqual(
      host.routeChanges.slice(-2).map(({ type }) => type),
      ['remove', 'add'],
    )
  })

  it('disappears with the claim', () => {
    const { cluster, host } = settled()
    host.receive(other.signer(makeRecord(other, { version: { incarnation: 1, seqno: 2 } })))
    cluster.settle()
    assert.deepEqual(host.routes, [])
    assert.ok(host.agent.view().convergence.kernelEqual)
  })

  it('that the kernel refuses stops no other route', () => {
    const { cluster, host } = settled()
    const nodes = [301, 302, 303].map(testNode)
    host.kernel.failWrites(1)
    host.receive(...nodes.map((node, index) => subnetOf(node, `172.16.${24 + index * 4}.0/22`)))
    cluster.settle()
    assert.equal(host.routes.length, 3)
    assert.equal(host.notes('route-failed').length, 1)
    cluster.advance(2_000)
    assert.equal(host.routes.length, 4, 'tried again')
  })

  it('that the kernel refused is tried again at once when an address changes', () => {
    const { cluster, host } = settled()
    host.kernel.failWrites(1)
    host.receive(subnetOf(testNode(301), '172.16.24.0/22'))
    cluster.settle()
    assert.equal(stateOf(host, '172.16.24.0/22'), 'failed')
    host.kernel.addAddress({ ifindex: 2, address: parseAddressOrThrow('10.9.0.2'), length: 24 })
    cluster.settle()
    assert.equal(stateOf(host, '172.16.24.0/22'), 'installed')
  })

  it('left by an earlier run with another target is replaced after in-sync, not before', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a, { hasSeeds: true })
    host.kernel.putRoute({
      ...key,
      target: { ...ours, nextHop: parseAddressOrThrow('10.0.9.9') },
      owned: true,
    })
    host.start().receive(subnetOf(other, theirs.text))
    cluster.settle()
    assert.deepEqual(host.routes, ['172.16.20.0/22 via 10.0.9.9'])
    host.push({ type: 'seeds-are-self' })
    cluster.settle()
    assert.deepEqual(host.routes, installed)
  })
})

describe('a route from an earlier run whose announcement comes after the start', () => {
  it('is checked like one that the agent writes', () => {
    const { cluster, host } = settled()
    host.stored = { ...host.stored, known: [] }
    host.restart({ hasSeeds: true })
    cluster.advance(2_000)
    host.receive(subnetOf(other, theirs.text))
    cluster.advance(40_000)
    assert.deepEqual(host.routes, installed)
    assert.ok(host.agent.view().convergence.kernelEqual)
  })
})

describe('an alien route', () => {
  it('in the way is kept and reported once, and ours follows when it disappears', () => {
    const cluster = new TestCluster()
    const host = cluster.addHost(a)
    host.kernel.putRoute(alien(theirs.text))
    host.start().receive(subnetOf(other, theirs.text))
    cluster.advance(5_000)
    host.command({ type: 'resync' })
    cluster.advance(600_000)
    assert.equal(stateOf(host), 'alien')
    assert.equal(host.notes('route-alien').length, 1)
    assert.ok(!host.agent.view().convergence.kernelEqual)
    assert.ok(host.kernel.routes.some(({ owned, prefix }) => !owned && prefix.text === theirs.text))
    host.kernel.removeRoute(key)
    cluster.settle()
    assert.deepEqual(host.routes, installed)
    assert.equal(stateOf(host), 'installed')
  })

  it('that replaces ours is not fought', () => {
    const { cluster, host } = settled()
    const writes = host.routeChanges.length
    host.kernel.putRoute(alien(theirs.text))
    cluster.advance(5_000)
    assert.equal(host.routeChanges.length, writes)
    assert.equal(stateOf(host), 'alien')
    host.kernel.removeRoute(key)
    cluster.settle()
    assert.deepEqual(host.routes, installed)
  })

  it('that replaces ours is noticed, although the kernel reports no removal', () => {
    const { cluster, host } = settled()
    host.pushKernelChanges({ type: 'route-added', route: alien(theirs.text) })
    cluster.settle()
    // The test sent a false notification. The dump showed that the route was still there.
    assert.equal(stateOf(host), 'installed')
    assert.equal(host.effectsOfType('dump-kernel').length > 2, true)
  })

  it('that no dump shows makes the agent give up after a few tries', () => {
    const { cluster, host } = settled()
    // This route is outside the interest, like a route in another table.
    const extra = parsePrefixOrThrow('192.168.5.0/24')
    host.kernel.putRoute({ ...alien(extra.text), metric: 4_096 })
    const before = host.effectsOfType('dump-kernel').length
    host.receive(
      subnetOf(other, theirs.text, { version: { incarnation: 1, seqno: 2 }, extras: [extra] }),
    )
    cluster.advance(10_000)
    assert.ok(host.effectsOfType('dump-kernel').length - before <= 6)
    assert.equal(stateOf(host, extra.text), 'failed')
    assert.equal(host.notes('route-failed').length, 1)
    host.kernel.removeRoute({ prefix: extra, metric: 4_096 })
    cluster.settle()
    assert.equal(stateOf(host, extra.text), 'installed')
  })
})

describe('the route to an announced LAN', () => {
  const extras = [parsePrefixOrThrow('192.168.5.0/24')]
  for (const [metric, expected] of [
    [{ 4: 0, 6: 1_024 }, [0, 4_096]],
    [{ 4: 50, 6: 50 }, [50, 50]],
  ] as const)
    it(`has the metric ${expected[1]} if the setting is ${metric[4]}`, () => {
      const cluster = new TestCluster()
      const host = cluster.startHost(a, { metric })
      host.receive(subnetOf(other, theirs.text, { extras }))
      cluster.advance(5_000)
      assert.deepEqual(
        [theirs, ...extras].map(
          ({ text }) => host.kernel.routes.find(({ prefix }) => prefix.text === text)?.metric,
        ),
        expected,
      )
    })
})

describe('a link that goes down and up', () => {
  it('gets its routes back, which disappeared without a notification', () => {
    const { cluster, host } = settled()
    host.kernel.setLink('eth0', 'down')
    cluster.advance(doubtMs)
    assert.deepEqual(host.routes, [])
    assert.equal(stateOf(host), 'not-on-link')
    host.kernel.setLink('eth0', 'up')
    cluster.advance(doubtMs)
    assert.deepEqual(host.routes, installed)
    assert.equal(stateOf(host), 'installed')
  })

  it('so fast that both are reported together does so as well', () => {
    const { cluster, host } = settled()
    host.kernel.setLink('eth0', 'down')
    host.kernel.setLink('eth0', 'up')
    host.deliveryFaults = { batch: true }
    cluster.advance(doubtMs)
    assert.deepEqual(host.routes, installed)
  })

  it('is left out of the record while it is down', () => {
    const { cluster, host } = settled()
    host.kernel.setLink('eth0', 'down')
    cluster.advance(doubtMs)
    assert.deepEqual(host.agent.view().own.nextHops, [])
    host.kernel.setLink('eth0', 'up')
    cluster.advance(doubtMs)
    assert.deepEqual(host.agent.view().own.nextHops, [a.nextHop])
  })
})

describe('a next hop that is not on-link', () => {
  it('is reported, not installed, and used as soon as a link leads there', () => {
    const { cluster, host } = settled()
    const far = testNode(302)
    host.receive(subnetOf(far, '172.16.24.0/22', { nextHops: [parseAddressOrThrow('10.9.0.1')] }))
    cluster.settle()
    assert.equal(stateOf(host, '172.16.24.0/22'), 'not-on-link')
    assert.deepEqual(
      host.notes('route-off-link').map(({ nextHop }) => nextHop),
      ['10.9.0.1'],
    )
    host.kernel.addAddress({ ifindex: 2, address: parseAddressOrThrow('10.9.0.2'), length: 24 })
    cluster.advance(doubtMs)
    assert.equal(stateOf(host, '172.16.24.0/22'), 'installed')
  })

  it('that is an address of this host is refused', () => {
    const { cluster, host } = settled()
    host.receive(subnetOf(testNode(302), '172.16.24.0/22', { nextHops: [a.nextHop] }))
    cluster.settle()
    assert.equal(stateOf(host, '172.16.24.0/22'), 'refused')
    assert.deepEqual(
      host.notes('route-refused').map(({ why }) => why),
      ['same-address'],
    )
  })
})

describe('an announced prefix', () => {
  const announced = (text: string): SignedEntry =>
    subnetOf(other, theirs.text, {
      version: { incarnation: 1, seqno: 2 },
      extras: [parsePrefixOrThrow(text)],
    })

  it('is installed inside the accept list and refused outside, without a default route', () => {
    const { cluster, host } = settled()
    host.receive(announced('192.168.7.0/24'))
    cluster.settle()
    assert.equal(stateOf(host, '192.168.7.0/24'), 'installed')
    const { cluster: table2, host: host2 } = settled()
    host2.receive(announced('0.0.0.0/0'))
    table2.settle()
    assert.equal(stateOf(host2, '0.0.0.0/0'), 'refused')
    assert.deepEqual(host2.routes, installed)
    assert.ok(host2.agent.view().convergence.kernelEqual)
  })

  it('is refused if it contains an address or a next hop of this host', () => {
    const { cluster, host } = settled()
    host.receive(announced('10.0.0.0/16'))
    cluster.settle()
    assert.equal(stateOf(host, '10.0.0.0/16'), 'refused')
  })

  it('is refused inside a local network until that disappears', () => {
    const { cluster, host } = settled()
    const local = alien('172.16.16.0/20')
    host.kernel.putRoute(local)
    cluster.settle()
    assert.equal(stateOf(host), 'refused')
    assert.deepEqual(host.routes, [])
    host.kernel.removeRoute(local)
    cluster.settle()
    assert.equal(stateOf(host), 'installed')
  })

  it('is installed as soon as a local network in its way disappears', () => {
    const { cluster, host } = settled()
    const local = alien('172.16.16.0/20')
    host.kernel.putRoute(local)
    host.receive(announced('172.16.21.0/24'))
    cluster.advance(doubtMs)
    assert.equal(stateOf(host, '172.16.21.0/24'), 'refused')
    host.kernel.removeRoute(local)
    cluster.settle()
    assert.equal(stateOf(host, '172.16.21.0/24'), 'installed')
  })

  it('is installed around a more specific local network, which keeps its part, and this is reported', () => {
    const { cluster, host } = settled()
    const local = alien('172.16.21.0/24')
    host.kernel.putRoute(local)
    cluster.advance(doubtMs)
    assert.deepEqual(host.routes, installed)
    assert.equal(stateOf(host), 'shadowed')
    assert.ok(host.agent.view().convergence.kernelEqual)
    assert.deepEqual(
      host.notes('route-shadowed').map(({ part }) => part),
      ['some'],
    )
    host.kernel.removeRoute(local)
    cluster.advance(doubtMs)
    assert.equal(stateOf(host), 'installed')
    assert.deepEqual(host.agent.view().problems, [])
  })

  it('that the kernel silently dropped is restored, and the default route is not mentioned', () => {
    const { cluster, host } = settled()
    host.kernel.putRoute(alien('0.0.0.0/0'))
    cluster.advance(5_000)
    host.kernel.setLink('eth0', 'down')
    host.kernel.setLink('eth0', 'up')
    assert.deepEqual(host.routes, [])
    cluster.advance(5_000)
    assert.deepEqual(host.routes, installed)
    assert.deepEqual(host.notes('route-shadowed'), [])
  })

  it('that a rule hides behind a wider route is reported, without advice to remove that route', () => {
    const { cluster, host } = settled()
    host.kernel.putRoute({ ...alien('172.0.0.0/8'), otherTable: 52 })
    host.kernel.setRule(52, 'present')
    cluster.advance(5_000)
    const [problem] = host.agent.view().problems
    assert.ok(problem?.code === 'route-shadowed')
    assert.equal(
      describeNote(problem).fix,
      'let these packets skip the rule that leads to that table: ip rule add to 172.16.0.0/12 lookup main suppress_prefixlength 0',
    )
    host.kernel.setRule(52, 'absent')
    cluster.advance(5_000)
    assert.equal(stateOf(host), 'installed')
  })

  it("does not keep a rule from being reported that takes this host's own subnet or its announced LAN", () => {
    const { cluster, host } = settled()
    const ifindex = host.kernel.addLink('lan')
    host.kernel.addAddress({ ifindex, address: parseAddressOrThrow('192.168.7.2'), length: 24 })
    host.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    const shadowed = () => {
      cluster.advance(5_000)
      return host.problems('route-shadowed').map((problem) => 'prefix' in problem && problem.prefix)
    }
    assert.deepEqual(shadowed(), [])
    for (const text of ['172.16.0.0/21', '192.168.0.0/16'])
      host.kernel.putRoute({ ...alien(text), otherTable: 52 })
    host.kernel.setRule(52, 'present')
    assert.deepEqual(shadowed(), [host.claims[0], '192.168.7.0/24'])
    host.command({ type: 'withdraw', prefix: parsePrefixOrThrow('192.168.7.0/24') })
    assert.deepEqual(shadowed(), [host.claims[0]])
    host.kernel.setRule(52, 'absent')
    assert.deepEqual(shadowed(), [])
  })

  it("is refused if one of this host's addresses would disappear with its network, and only then", () => {
    const { cluster, host } = settled()
    host.kernel.addAddress({ ifindex: 2, address: parseAddressOrThrow('172.16.20.9'), length: 32 })
    cluster.advance(doubtMs)
    assert.notEqual(stateOf(host), 'refused')
    host.kernel.addAddress({ ifindex: 2, address: parseAddressOrThrow('192.168.7.9'), length: 24 })
    host.receive(announced('192.168.7.0/24'))
    cluster.advance(doubtMs)
    assert.equal(stateOf(host, '192.168.7.0/24'), 'refused')
  })
})

describe('the bridge', () => {
  const gateways = (host: TestHost) => {
    const { links, addresses } = host.kernel.dump()
    const bridge = links.find(({ name }) => name === 'starling0')
    return addresses.filter(({ ifindex }) => ifindex === bridge?.ifindex).map((x) => x.address.text)
  }

  it("has the subnet's gateway address, and gets it back", () => {
    const { cluster, host } = settled()
    assert.deepEqual(gateways(host), ['172.16.0.1'])
    host.kernel.removeLink('starling0')
    cluster.settle()
    cluster.advance(1_000)
    assert.deepEqual(gateways(host), ['172.16.0.1'])
    const address = host.kernel.dump().addresses.find((x) => x.address.text === '172.16.0.1')
    assert.ok(address)
    host.kernel.removeAddress(address)
    cluster.settle()
    cluster.advance(1_000)
    assert.deepEqual(gateways(host), ['172.16.0.1'])
  })

  it('that was set down is set up', () => {
    const { cluster, host } = settled()
    host.kernel.setLink('starling0', 'down')
    cluster.advance(1_000)
    assert.ok(host.kernel.dump().links.find(({ name }) => name === 'starling0')?.up)
  })

  it('is not touched if none is wanted', () => {
    const { host } = settled({ bridge: '' })
    assert.deepEqual(host.desiredStates('bridge'), [])
    assert.ok(host.agent.view().convergence.kernelEqual)
  })

  it('gets back ports that another program detached, which is reported, but not those of ended containers', () => {
    const { cluster, host } = settled()
    const before = host.desiredStates('bridge').length
    host.pushKernelChanges({ type: 'port-left', ifindex: 40, name: 'veth40' })
    cluster.settle()
    host.pushKernelChanges({ type: 'link-removed', ifindex: 40, name: 'veth40' })
    cluster.advance(5_000)
    assert.equal(host.desiredStates('bridge').length, before)
    host.pushKernelChanges({ type: 'port-left', ifindex: 41, name: 'veth41' })
    cluster.advance(900)
    assert.equal(host.desiredStates('bridge').length, before, 'somebody may be moving it')
    cluster.advance(200)
    assert.equal(host.desiredStates('bridge').length, before + 1)
    const ports = { code: 'ports-restored', name: 'starling0', ports: ['veth41'] }
    assert.deepEqual(host.notes('ports-restored'), [ports])
    cluster.advance(60_000)
    assert.equal(host.desiredStates('bridge').length, before + 1)
  })

  it('is set up by every new process, because another program may have created it', () => {
    const { cluster, host } = settled()
    assert.equal(host.desiredStates('bridge').length, 1)
    host.restart()
    cluster.advance(65_000)
    assert.equal(host.desiredStates('bridge').length, 2)
  })
})

describe('a dump', () => {
  it("that overtakes the notification of the uplink's new MTU does not hide it", () => {
    const { cluster, host } = settled()
    const late: KernelEvent[] = []
    host.kernel.watch((event) => late.push(event))
    host.kernel.setMtu('eth0', 1_350)
    host.push({ type: 'kernel-dumped', dump: host.kernel.dump() })
    cluster.settle()
    for (const event of late) host.push(event)
    cluster.advance(doubtMs)
    assert.equal(host.agent.view().own.paths?.mtu, 1_350)
  })

  it('taken before a change does not hide the change', () => {
    const { cluster, host } = settled()
    const { kernel } = host
    host.command({ type: 'resync' })
    host.isKernelStalled = true
    host.processPendingEvents()
    const stale = kernel.dump()
    kernel.removeRoute(key)
    host.processPendingEvents()
    host.push({ type: 'kernel-dumped', dump: stale })
    host.processPendingEvents()
    host.isKernelStalled = false
    cluster.settle()
    assert.deepEqual(host.routes, installed)
  })

  it('is requested once, however many overruns arrive during it', () => {
    const { cluster, host } = settled()
    const before = host.effectsOfType('dump-kernel').length
    host.isKernelStalled = true
    for (let times = 0; times < 50; times += 1) {
      host.push({ type: 'kernel-overrun', reason: 'test' })
      cluster.advance(50)
    }
    assert.equal(host.effectsOfType('dump-kernel').length - before, 1)
    host.isKernelStalled = false
    cluster.advance(2_000)
    assert.equal(host.effectsOfType('dump-kernel').length - before, 2, 'and once more after it')
  })

  it('is taken once for a resync, however long it takes', () => {
    const { cluster, host } = settled()
    const before = host.effectsOfType('dump-kernel').length
    host.isKernelStalled = true
    host.command({ type: 'resync' })
    cluster.advance(2_000)
    host.isKernelStalled = false
    cluster.advance(2_000)
    assert.equal(host.effectsOfType('dump-kernel').length - before, 1)
  })

  it('that fails is tried again, and the problem ends with the first success', () => {
    const { cluster, host } = settled()
    host.isKernelStalled = true
    host.command({ type: 'resync' })
    host.processPendingEvents()
    host.push({ type: 'kernel-unreadable', reason: 'EIO' })
    host.processPendingEvents()
    assert.ok(host.agent.view().problems.some(({ code }) => code === 'kernel-unreadable'))
    host.isKernelStalled = false
    cluster.advance(1_000)
    assert.deepEqual(host.agent.view().problems, [])
  })
})

describe('changes by other programs:', () => {
  const asked = (host: TestHost) => ({
    lookUps: host.effectsOfType('look-up-next-hops').length,
    usage: host.effectsOfType('look-up-usage').length,
    dumps: host.effectsOfType('dump-kernel').length,
  })

  it('50,000 foreign routes a second cost at most one look-up and one dump a second', () => {
    const { cluster, host } = settled()
    // Another route is in the way, so the dump may find ours gone.
    host.kernel.putRoute(alien('172.16.21.0/24'))
    cluster.advance(5_000)
    const before = asked(host)
    const seconds = 20
    for (let frames = 0; frames < seconds * 40; frames += 1) {
      host.pushKernelChanges({ type: 'foreign-routes-changed', count: 1_250 })
      cluster.advance(25)
    }
    const after = asked(host)
    for (const what of ['lookUps', 'usage', 'dumps'] as const) {
      const times = after[what] - before[what]
      assert.ok(times >= seconds - 2 && times <= seconds + 1, `${what}: ${times}`)
    }
    cluster.advance(2_000)
    const last = asked(host)
    cluster.advance(60_000)
    assert.deepEqual(asked(host), last, 'and nothing after it')
  })

  it('overruns cost at most one dump a second', () => {
    const { cluster, host } = settled()
    const before = asked(host)
    for (let times = 0; times < 100; times += 1) {
      host.push({ type: 'kernel-overrun', reason: 'test' })
      cluster.advance(100)
    }
    assert.ok(asked(host).dumps - before.dumps <= 11)
  })

  it("containers' links and their link-local addresses cost nothing", () => {
    const { cluster, host } = settled()
    const before = asked(host)
    for (let index = 10; index < 40; index += 1) {
      const link = { ifindex: index, name: `veth${index}`, up: true, carrier: true, mtu: 1_500 }
      const held = { ifindex: index, address: parseAddressOrThrow(`fe80::${index}`), length: 64 }
      host.pushKernelChanges(
        { type: 'link-changed', link },
        { type: 'address-added', address: held },
      )
      cluster.advance(100)
      host.pushKernelChanges({ type: 'link-removed', ifindex: index, name: link.name })
      cluster.advance(100)
    }
    assert.deepEqual(asked(host), before)
  })

  it('several at once are checked together', () => {
    const { cluster, host } = settled()
    cluster.advance(2_000)
    const before = asked(host)
    for (let times = 0; times < 10; times += 1) host.pushKernelChanges({ type: 'rules-changed' })
    cluster.advance(2_000)
    const after = asked(host)
    assert.deepEqual(
      [after.dumps - before.dumps, after.usage - before.usage],
      [1, 2],
      'a dump is followed by a look at what is used',
    )
  })
})

describe('a purge', () => {
  it('removes all that is ours, and nothing is written until a resync', () => {
    const { cluster, host } = settled()
    const id = host.command({ type: 'purge' })
    cluster.settle()
    assert.equal(host.replies.get(id)?.ok, true)
    assert.deepEqual(host.routes, [])
    host.receive(subnetOf(testNode(301), '172.16.24.0/22'))
    cluster.advance(600_000)
    assert.deepEqual(host.routes, [])
    assert.ok(host.agent.view().problems.some(({ code }) => code === 'purged'))
    host.command({ type: 'resync' })
    cluster.settle()
    assert.equal(host.routes.length, 2)
    const others = host.agent.view().problems.filter(({ code }) => code !== 'node-down')
    assert.deepEqual(others, [])
  })
})

describe('a host in steady state', () => {
  it('writes nothing', () => {
    const { cluster, host } = settled()
    const writes = host.routeChanges.length
    const bridges = host.desiredStates('bridge').length
    cluster.advance(3_600_000)
    assert.equal(host.routeChanges.length, writes)
    assert.equal(host.desiredStates('bridge').length, bridges)
  })
})
