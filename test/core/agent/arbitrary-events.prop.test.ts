/** Whatever happens to an agent, in whatever order: it does not throw or loop, and keeps its contract. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { KernelDump, KernelRoute, RouteTarget } from '../../../src/core/kernel/route.ts'
import type { NodeId, SignedEntry } from '../../../src/core/records/record.ts'
import type { AgentCommand, AgentEvent } from '../../../src/core/vocabulary/event.ts'
import { fc } from '../../seed.ts'
import { anySyncMessage } from '../../wire/arbitraries.ts'
import {
  anyOverlappingSubnet,
  anyPrefix,
  anySignedEntry,
  plainObjectArbitrary,
} from '../arbitraries.ts'
import { makePool, parseAddressOrThrow, testNode } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

/** One of the eight nodes of the generated entries, so that some entries are about this one. */
const self = testNode(3)
const peer = fc.integer({ min: 1, max: 8 }).map((number) => testNode(number).id)

const target: fc.Arbitrary<RouteTarget> = fc.oneof(
  fc
    .constantFrom('10.0.1.1', '10.0.1.2', '10.9.9.9')
    .map((text) => ({ type: 'via' as const, nextHop: parseAddressOrThrow(text), ifindex: 2 })),
  fc.constant({ type: 'other' as const, ifindex: 7, text: 'dev if7' }),
)

const route: fc.Arbitrary<KernelRoute> = plainObjectArbitrary({
  prefix: fc.oneof(anyOverlappingSubnet, anyPrefix),
  metric: fc.constantFrom(0, 0, 100),
  target,
  owned: fc.boolean(),
})

const link = plainObjectArbitrary({
  ifindex: fc.constantFrom(2, 3, 4),
  name: fc.constantFrom('eth0', 'eth1', 'starling0'),
  up: fc.boolean(),
  mtu: fc.constantFrom(68, 1_500),
  carrier: fc.boolean(),
})

const address = plainObjectArbitrary({
  ifindex: fc.constantFrom(2, 3, 4),
  address: fc
    .constantFrom('10.0.1.3', '172.16.0.1', '172.16.4.1', 'fd00::1')
    .map(parseAddressOrThrow),
  length: fc.constantFrom(16, 22, 24),
})

const change = fc.oneof(
  plainObjectArbitrary({
    type: fc.constantFrom('route-added' as const, 'route-removed' as const),
    route,
  }),
  plainObjectArbitrary({ type: fc.constant('link-changed' as const), link }),
  link.map(({ ifindex, name }) => ({ type: 'link-removed' as const, ifindex, name })),
  plainObjectArbitrary({
    type: fc.constantFrom('address-added' as const, 'address-removed' as const),
    address,
  }),
  plainObjectArbitrary({
    type: fc.constantFrom(
      'rules-changed' as const,
      'nexthop-objects-changed' as const,
      'forwarding-changed' as const,
    ),
  }),
  plainObjectArbitrary({
    type: fc.constant('foreign-routes-changed' as const),
    count: fc.constantFrom(1, 50_000),
  }),
)

const dump: fc.Arbitrary<KernelDump> = plainObjectArbitrary({
  routes: fc.array(route, { maxLength: 4 }),
  links: fc.array(link, { maxLength: 3 }),
  addresses: fc.array(address, { maxLength: 3 }),
})

const command = fc.oneof(
  plainObjectArbitrary({
    type: fc.constantFrom('announce' as const, 'withdraw' as const),
    prefix: anyPrefix,
  }),
  plainObjectArbitrary({
    type: fc.constantFrom('purge' as const, 'resync' as const, 'probe' as const),
  }),
  plainObjectArbitrary({ type: fc.constant('evict' as const), node: peer }),
)

/** Something that happens to a host. Gossip and commands go through its harness, because they need an id. */
type Happening =
  | { readonly type: 'event'; readonly event: AgentEvent }
  | { readonly type: 'hear'; readonly entry: SignedEntry; readonly from: NodeId }
  | { readonly type: 'ask'; readonly command: AgentCommand }
  | { readonly type: 'slow'; readonly slow: boolean }
  | { readonly type: 'restart' }
  | { readonly type: 'pass'; readonly ms: number }

const event = fc.oneof<fc.Arbitrary<AgentEvent>[]>(
  plainObjectArbitrary({
    type: fc.constant('peer-connected' as const),
    peer,
    address: fc.constant('x'),
  }),
  plainObjectArbitrary({ type: fc.constant('peer-disconnected' as const), peer }),
  plainObjectArbitrary({
    type: fc.constant('sync-received' as const),
    peer,
    message: anySyncMessage,
  }),
  plainObjectArbitrary({
    type: fc.constant('kernel-changed' as const),
    changes: fc.array(change, { minLength: 1, maxLength: 4 }),
  }),
  plainObjectArbitrary({ type: fc.constantFrom('starved' as const, 'probes-overrun' as const) }),
  plainObjectArbitrary({ type: fc.constant('kernel-dumped' as const), dump }),
  plainObjectArbitrary({
    type: fc.constantFrom('kernel-overrun' as const, 'kernel-unreadable' as const),
    reason: fc.constant('test'),
  }),
  plainObjectArbitrary({
    type: fc.constant('reconciled' as const),
    resource: fc.constantFrom('bridge', 'forwarding', 'masquerade', 'opening', 'guard', 'tunnel'),
    outcome: plainObjectArbitrary({
      isAbsent: fc.boolean(),
      restored: fc.constantFrom([], ['net.ipv4.ip_forward']),
      error: fc.constantFrom(undefined, 'EROFS'),
    }),
  }),
  fc.constantFrom<AgentEvent>({ type: 'seeds-are-self' }, { type: 'deadline' }),
)

const happening: fc.Arbitrary<Happening> = fc.oneof(
  { weight: 6, arbitrary: event.map((of) => ({ type: 'event' as const, event: of })) },
  {
    weight: 6,
    arbitrary: plainObjectArbitrary({
      type: fc.constant('hear' as const),
      entry: anySignedEntry,
      from: peer,
    }),
  },
  { weight: 2, arbitrary: plainObjectArbitrary({ type: fc.constant('ask' as const), command }) },
  {
    weight: 4,
    arbitrary: plainObjectArbitrary({
      type: fc.constant('pass' as const),
      ms: fc.constantFrom(1, 20, 25, 300, 600, 5_000),
    }),
  },
  {
    weight: 1,
    arbitrary: plainObjectArbitrary({ type: fc.constant('slow' as const), slow: fc.boolean() }),
  },
  { weight: 1, arbitrary: fc.constant({ type: 'restart' as const }) },
)

function happen(cluster: TestCluster, host: TestHost, what: Happening): void {
  switch (what.type) {
    case 'event':
      host.push(what.event)
      break
    case 'hear':
      host.receiveGossip(what.entry, what.from)
      break
    case 'ask':
      host.command(what.command)
      break
    case 'slow':
      host.isKernelStalled = what.slow
      break
    case 'restart':
      host.restart()
      break
    case 'pass':
      cluster.advance(what.ms)
      return
  }
  // The harness fails on a broken contract, and on deadlines that do not move.
  cluster.settle()
}

const config = { pools: [makePool('172.16.0.0/18', 22)], timing: { joinTimeoutMs: 1_000 } }

describe('an agent under random events', () => {
  it('neither throws nor loops, and keeps its contract', () => {
    fc.assert(
      fc.property(fc.array(happening, { maxLength: 40 }), fc.boolean(), (happenings, hasSeeds) => {
        const cluster = new TestCluster()
        const host = cluster.startHost(self, { ...config, hasSeeds })
        for (const what of happenings) happen(cluster, host, what)
      }),
      { numRuns: 300 },
    )
  })

  it('settles with correct routes once nothing more happens', () => {
    const calm = happening.filter(
      // Only the next resync corrects false reports about the kernel.
      (what) => what.type !== 'event' || !what.event.type.startsWith('kernel-'),
    )
    fc.assert(
      fc.property(fc.array(calm, { maxLength: 30 }), (happenings) => {
        const cluster = new TestCluster()
        const host = cluster.startHost(self, config)
        for (const what of happenings) happen(cluster, host, what)
        host.isKernelStalled = false
        host.command({ type: 'resync' })
        // A contest between claims lasts the tenure time, which begins once the observations are published.
        cluster.advance(80_000)
        if (host.exitCode !== undefined) return
        const { phase, routes, convergence } = host.agent.view()
        const wanted = routes
          .filter(({ wanted: of }) => of !== undefined)
          .map(({ prefix }) => prefix.text)
        const owned = host.kernel.routes.filter((r) => r.owned).map(({ prefix }) => prefix.text)
        assert.equal(phase, 'in-sync')
        assert.deepEqual(owned.sort(), wanted.sort())
        assert.ok(convergence.kernelEqual || routes.some(({ state }) => state !== 'installed'))
        const writes = host.routeChanges.length
        cluster.advance(600_000)
        assert.equal(host.routeChanges.length, writes, 'not quiet')
      }),
      { numRuns: 100 },
    )
  })
})
