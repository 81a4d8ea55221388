/** Tests scenes that must end alike, however their events are batched, repeated and reordered. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { SignedEntry } from '../../../src/core/records/record.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { type DeliveryFaults, TestCluster, type TestHost } from './harness.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]

interface Scene {
  readonly name: string
  /** Returns the hosts to compare at the end. */
  play(cluster: TestCluster, arrange: (host: TestHost) => TestHost): TestHost[]
}

const at = (seqno: number) => ({ version: { incarnation: 1, seqno } })

/** Entries from some time in the life of a cluster: moves, conflicts, a leave and an eviction. */
function history(): SignedEntry[] {
  const [first, second, third, fourth] = [601, 602, 603, 604].map(testNode) as [
    NodeFixture,
    NodeFixture,
    NodeFixture,
    NodeFixture,
  ]
  const claimed = (text: string, confirmedAtMs: number) => [makeClaim(text, { confirmedAtMs })]
  const gone = makeRecord(third, { claims: claimed('172.16.12.0/22', 3), ...at(4) })
  return [
    first.signer(
      makeRecord(first, { claims: [makeClaim('172.16.4.0/22', { state: 'tentative' })] }),
    ),
    first.signer(makeRecord(first, { claims: claimed('172.16.4.0/22', 5), ...at(2) })),
    second.signer(makeRecord(second, { claims: claimed('172.16.4.0/22', 9) })),
    second.signer(
      makeRecord(second, {
        claims: claimed('172.16.8.0/22', 9),
        ...at(2),
        extras: [parsePrefixOrThrow('192.168.1.0/24')],
      }),
    ),
    third.signer(gone),
    first.signer(makeTombstone(gone, first.id)),
    fourth.signer(makeRecord(fourth, { claims: claimed('172.16.16.0/22', 2) })),
    fourth.signer(makeTombstone(makeRecord(fourth, { claims: claimed('172.16.16.0/22', 2) }))),
    fourth.signer(makeRecord(fourth, { version: { incarnation: 2, seqno: 1 }, nextHops: [] })),
  ]
}

const scenes: readonly Scene[] = [
  {
    name: 'a host that hears the history of its cluster at once',
    play(cluster, arrange) {
      const host = arrange(cluster.startHost(a))
      cluster.advance(1_000)
      host.receive(...history())
      // An eviction counts once nobody objects, and missing nodes are found this way one after another.
      cluster.advance(180_000)
      return [host]
    },
  },
  {
    name: 'a cluster that grows, parts, conflicts and heals',
    play(cluster, arrange) {
      const left = arrange(cluster.startHost(a))
      const right = arrange(cluster.startHost(b))
      cluster.advance(1_000)
      const third = arrange(cluster.startHost(c, { hasSeeds: true }))
      cluster.connect(left, third)
      cluster.advance(2_000)
      cluster.connect(left, right)
      cluster.connect(right, third)
      cluster.advance(3_000)
      right.command({ type: 'announce', prefix: parsePrefixOrThrow('192.168.9.0/24') })
      cluster.advance(3_000)
      third.command({ type: 'leave' })
      cluster.advance(3_000)
      const fourth = arrange(cluster.startHost(d, { hasSeeds: true }))
      cluster.connectAll()
      cluster.advance(10_000)
      return [left, right, fourth]
    },
  },
]

const endOf = (hosts: readonly TestHost[]) =>
  hosts.map((host) => {
    const { root, claims, convergence, problems, tombstones, fences, nodes } = host.agent.view()
    return {
      own: host.claims,
      routes: host.routes,
      // Its own versions depend on when it spoke.
      others: nodes.flatMap(({ record, self }) =>
        self ? [] : [`${record.name} ${record.version.incarnation}.${record.version.seqno}`],
      ),
      agrees: root === hosts[0]?.agent.view().root,
      standings: claims.map(
        ({ claim, name, standing }) => `${claim.prefix.text} ${name} ${standing}`,
      ),
      convergence,
      problems,
      tombstones,
      fences,
    }
  })

const disorders: readonly [string, DeliveryFaults][] = [
  ['split, one event at a time', {}],
  ['squashed into one batch', { batch: true }],
  ['with every word repeated', { duplicate: true }],
  ['shuffled', { shuffle: true }],
  ['shuffled, repeated and squashed', { shuffle: true, duplicate: true, batch: true }],
]

for (const { name, play } of scenes) {
  describe(name, () => {
    const played = (seed: number, deliveryFaults: DeliveryFaults) => {
      const cluster = new TestCluster(seed)
      return endOf(
        play(cluster, (host) => {
          host.deliveryFaults = deliveryFaults
          return host
        }),
      )
    }
    const expected = played(1, {})

    for (const [how, deliveryFaults] of disorders) {
      it(`ends the same ${how}`, () => {
        for (let seed = 1; seed <= 10; seed += 1) {
          assert.deepEqual(played(seed, deliveryFaults), expected, `seed ${seed}`)
        }
      })
    }
  })
}
