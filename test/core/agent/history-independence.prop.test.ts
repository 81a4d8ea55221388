/** Whatever happened before: next hops, tunnels and evictions are those of an agent that receives only the outcome. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { formatIpRoute } from '../../../src/core/kernel/route-text.ts'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import { fc } from '../../seed.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const tunnel = { device: 'starling-x', id: 83, port: 4790, isUsedOnLan: false }
const subnets = [20, 24, 28].map((third) => `172.16.${third}.0/22`)

const change = fc.record({
  index: fc.nat(2),
  kind: fc.constantFrom('record', 'record', 'record', 'left', 'evicted'),
  lan: fc.constantFrom('10.0.7', '10.9.0', '10.8.0'),
  isClaiming: fc.boolean(),
  extras: fc.subarray(['192.168.7.0/24', '192.168.8.0/24']),
  offer: fc.option(fc.record({ isUsedOnLan: fc.boolean(), hasGateway: fc.boolean() })),
  pauseMs: fc.constantFrom(0, 0, 300, 2_000),
})

function started(): { cluster: TestCluster; host: TestHost } {
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), { tunnel })
  cluster.advance(1_000)
  return { cluster, host }
}

function factsOf({ kernel, agent }: TestHost): unknown {
  const { links } = kernel.dump()
  const nameOf = (index: number) => links.find(({ ifindex }) => ifindex === index)?.name ?? ''
  const { routes, nodes, problems } = agent.view()
  return {
    kernel: kernel.routes.map((route) => formatIpRoute(route, nameOf)).sort(),
    links: links.map(({ name }) => name).sort(),
    guard: kernel.firewall.guard?.senders
      .map((one) => `${one.address.text} ${one.prefix.text}`)
      .sort(),
    states: routes.map(({ prefix, state, wrapped }) => `${prefix.text} ${state} ${wrapped}`).sort(),
    nodes: nodes.map(({ record }) => record.name).sort(),
    evictions: problems.flatMap((each) => (each.code === 'eviction-pending' ? each.node : [])),
  }
}

it('next hops, tunnels and evictions equal those built afresh', () => {
  fc.assert(
    fc.property(fc.array(change, { maxLength: 16 }), (changes) => {
      const grown = started()
      const afresh = started()
      const latest = new Map<number, readonly SignedEntry[]>()
      for (const [
        seqno,
        { index, kind, lan, isClaiming, extras, offer, pauseMs },
      ] of changes.entries()) {
        const node = testNode(300 + index)
        const record = makeRecord(node, {
          version: { incarnation: 1 + seqno, seqno: 1 },
          nextHops: [parseAddressOrThrow(`${lan}.${1 + index}`)],
          claims: isClaiming ? [makeClaim(subnets[index] ?? '', { fence: seqno })] : [],
          extras: extras.map(parsePrefixOrThrow),
          ...(offer && { tunnel: { port: 4790, ...offer } }),
        })
        const entries: SignedEntry[] = [node.signer(record)]
        const author = kind === 'left' ? node : testNode(400)
        if (kind !== 'record')
          entries.push(author.signer({ ...makeTombstone(record), reason: kind, author: author.id }))
        latest.set(index, entries)
        grown.host.receive(...entries)
        grown.cluster.advance(pauseMs)
      }
      afresh.host.receive(...[...latest.values()].flat())
      // Before the evictions take effect, and afterwards.
      for (const ms of [10_000, 90_000]) {
        for (const { cluster } of [grown, afresh]) cluster.advance(ms)
        assert.deepEqual(factsOf(grown.host), factsOf(afresh.host))
      }
    }),
    { numRuns: 300 },
  )
})
