/** Whatever happens to a host: after a quiet second the agent knows the kernel's real state, or shows a problem. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { uplinkIfindex } from '../../../simulations/sim/kernel.ts'
import { address } from '../../../src/core/ip/address.ts'
import type { Prefix } from '../../../src/core/ip/prefix.ts'
import { isSameRouteTarget } from '../../../src/core/kernel/reconcile-route.ts'
import type { KernelRoute, RouteTarget } from '../../../src/core/kernel/route.ts'
import { fc } from '../../seed.ts'
import {
  makeClaim,
  makeRecord,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

/**
 * After a burst, a dump waits up to a second for more changes. The question which routes the kernel uses then waits
 * another 400 ms.
 */
const quietMs = 1_600
const other = testNode(300)
const theirs = ['172.16.20.0/22', '192.168.7.0/24']

const keyOf = (prefix: Prefix) => ({ prefix, metric: prefix.text === theirs[0] ? 0 : 4_096 })

type Change = (host: TestHost) => void

const target: fc.Arbitrary<RouteTarget> = fc.constantFrom<RouteTarget>(
  { type: 'other', ifindex: undefined, text: 'blackhole' },
  { type: 'other', ifindex: uplinkIfindex, text: 'nhid 7' },
  { type: 'other', ifindex: 3, text: '' },
  { type: 'via', nextHop: parseAddressOrThrow('10.0.9.9'), ifindex: uplinkIfindex },
)

const alien: fc.Arbitrary<KernelRoute> = fc
  .record({
    text: fc.constantFrom(
      ...theirs,
      '172.16.21.0/24',
      '172.16.20.0/24',
      '172.16.16.0/20',
      '192.168.7.128/25',
      '10.0.0.0/8',
      '0.0.0.0/0',
    ),
    metric: fc.constantFrom(0, 50, 4_096, 5_000),
    target,
    table: fc.constantFrom(undefined, undefined, 77),
  })
  .map(({ text, table, ...rest }) => ({
    ...rest,
    prefix: parsePrefixOrThrow(text),
    owned: false,
    ...(table === undefined ? {} : { otherTable: table }),
  }))

const second = { ifindex: uplinkIfindex, address: parseAddressOrThrow('192.168.7.9'), length: 25 }

const change: fc.Arbitrary<Change> = fc.oneof(
  alien.map(
    (route): Change =>
      ({ kernel }) =>
        kernel.putRoute(route),
  ),
  alien.map(
    (route): Change =>
      ({ kernel }) =>
        kernel.removeRoute(route),
  ),
  fc.constantFrom(...theirs).map(
    (text): Change =>
      ({ kernel }) =>
        kernel.removeRoute(keyOf(parsePrefixOrThrow(text))),
  ),
  fc.constantFrom<Change>(
    ({ kernel }) => kernel.setLink('eth0', 'down'),
    ({ kernel }) => kernel.setLink('eth0', 'up'),
    ({ kernel }) => {
      kernel.setLink('eth0', 'down')
      kernel.setLink('eth0', 'up')
    },
    (host) => {
      host.kernel.removeAddress(lan(host))
      host.kernel.addAddress(lan(host))
    },
    ({ kernel }) => kernel.setCarrier('eth0', 'off'),
    ({ kernel }) => kernel.setCarrier('eth0', 'on'),
    ({ kernel }) => kernel.removeLink('starling0'),
    ({ kernel }) => kernel.setLink('starling0', 'down'),
    ({ kernel }) => kernel.setRule(77, 'present'),
    ({ kernel }) => kernel.setRule(77, 'absent'),
    ({ kernel }) => kernel.removeNexthopObject(7),
    ({ kernel }) => kernel.switchForwardingOff(),
    ({ kernel }) => kernel.addAddress(second),
    ({ kernel }) => kernel.removeAddress(second),
    ({ kernel }) => kernel.simulateOverrun('test'),
    (host) => {
      for (const hostAddress of host.kernel.dump().addresses) host.kernel.removeAddress(hostAddress)
    },
    (host) => host.kernel.addAddress(lan(host)),
  ),
)

const lan = (host: TestHost) => ({ ifindex: uplinkIfindex, address: host.node.nextHop, length: 16 })

test("after any changes and a quiet period, the agent's beliefs are true", () => {
  const steps = fc.array(fc.tuple(change, fc.constantFrom(0, 1, 30, 300, 900)), { maxLength: 12 })
  fc.assert(
    fc.property(steps, (happenings) => {
      const cluster = new TestCluster()
      const host = cluster.startHost(testNode(3), {})
      const extras = [parsePrefixOrThrow('192.168.7.0/24')]
      host.receive(
        other.signer(makeRecord(other, { claims: [makeClaim('172.16.20.0/22')], extras })),
      )
      cluster.advance(2_000)
      for (const [happening, ms] of happenings) {
        happening(host)
        cluster.advance(ms)
      }
      cluster.advance(quietMs)
      judge(host)
    }),
    { numRuns: 1_000 },
  )
})

function judge(host: TestHost): void {
  const { kernel } = host
  const view = host.agent.view()
  const owned = kernel.routes.filter((route) => route.owned)
  const facts = JSON.stringify(view.problems)
  for (const route of view.routes) {
    const inKernel = owned.find(({ prefix }) => prefix.text === route.prefix.text)
    const isThere =
      inKernel !== undefined && !!route.wanted && isSameRouteTarget(inKernel.target, route.wanted)
    const isUsed = usesOf(host, route.prefix).every((type) => type === 'ours')
    assert.equal(
      route.state === 'installed',
      isThere && isUsed,
      `${route.prefix.text} is ${route.state}, there ${isThere}, used ${isUsed} ${facts}`,
    )
    if (route.state === 'shadowed' || route.state === 'dead') assert.ok(isThere, route.state)
    if (route.state !== 'installed') assert.ok(view.problems.length > 0, `${route.state}: silence`)
    // Problems come from an index, and the state of each route is found afresh.
    assert.equal(
      view.problems.some(
        (each) =>
          /^route-/.test(each.code) && 'prefix' in each && each.prefix === route.prefix.text,
      ),
      route.state !== 'installed' && route.state !== 'missing',
      `${route.prefix.text} is ${route.state} ${facts}`,
    )
    if (route.wanted?.type === 'via') {
      const question = { nextHop: route.wanted.nextHop, ifindex: 0 }
      const [answer] = kernel.lookUpNextHops([question])
      assert.equal(answer?.ifindex, route.wanted.ifindex, `the next hop of ${route.prefix.text}`)
    }
  }
  for (const { prefix } of owned) {
    assert.ok(view.routes.some((route) => route.prefix.text === prefix.text && route.wanted))
  }
  assert.ok(kernel.isForwarding || view.own.claims.length === 0, 'it forwards')
}

/** Returns what the kernel does with addresses of the prefix, including the parts for which aliens have routes. */
function usesOf(host: TestHost, prefix: Prefix): string[] {
  const key = keyOf(prefix)
  const parts = host.kernel.routes
    .filter((route) => !route.owned && route.prefix.length > prefix.length)
    .map((route) => route.prefix.first)
    .filter((first) => first >= prefix.first && first <= prefix.last)
  // Outside the pools, alien routes within a prefix are only counted.
  const inside = prefix.text.startsWith('172.16.') ? parts.map((first) => first + 1n) : []
  const destinations = [prefix.first + 1n, prefix.last - 1n, ...inside].slice(0, 8)
  return host.kernel
    .lookUpEffectiveRoutes(
      destinations.map((to) => ({ key, destination: address(prefix.family, to) })),
    )
    .map(({ use }) => use.type)
}
