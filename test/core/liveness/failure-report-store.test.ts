/** Tests what follows from the nodes' reports about each other. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  FailureReportStore,
  type Liveness,
} from '../../../src/core/liveness/failure-report-store.ts'
import type { FailureReport, NodeFailureState, NodeId } from '../../../src/core/records/record.ts'
import { fc } from '../../seed.ts'
import { nodesInIdOrder } from '../fixtures.ts'

const [a, b, c, d, x, y] = nodesInIdOrder(6).map(({ id }) => id) as [
  NodeId,
  NodeId,
  NodeId,
  NodeId,
  NodeId,
  NodeId,
]
const everybody = [a, b, c, d, x, y]

/** A cluster in which every node has incarnation 1 until it objects. */
class Cluster {
  readonly incarnations = new Map<NodeId, number>(everybody.map((node) => [node, 1]))
  readonly published = new Map<NodeId, FailureReport[]>()
  readonly failureReports = new FailureReportStore((node) => this.incarnations.get(node), {
    canDial: () => true,
    isBehindNat: () => false,
    publicNodeCount: everybody.length,
  })

  reports(author: NodeId, state: NodeFailureState, ...nodes: readonly NodeId[]): this {
    const words = nodes.map((node) => ({
      node,
      incarnation: this.incarnations.get(node) ?? 0,
      observer: this.incarnations.get(author) ?? 0,
      state,
    }))
    const kept = (this.published.get(author) ?? []).filter(({ node }) => !nodes.includes(node))
    this.published.set(author, [...kept, ...words])
    this.failureReports.update(author, this.published.get(author) ?? [])
    return this
  }

  refutes(node: NodeId): this {
    this.incarnations.set(node, (this.incarnations.get(node) ?? 0) + 1)
    this.failureReports.update(node, this.published.get(node) ?? [])
    return this
  }

  state(node: NodeId, loner?: NodeId): Liveness {
    return this.failureReports.livenessOf(node, loner)
  }
}

describe('what nodes report about each other', () => {
  it('counts only if two of them agree', () => {
    const cluster = new Cluster().reports(a, 'host-down', x)
    assert.equal(cluster.state(x), 'suspect')
    assert.equal(cluster.reports(b, 'host-down', x).state(x), 'host-down')
  })

  it('marks a host as silent only if most of them find it so', () => {
    const cluster = new Cluster().reports(a, 'host-down', x).reports(b, 'agent-down', x)
    assert.equal(cluster.state(x), 'agent-down')
    assert.equal(cluster.reports(c, 'displaced', x).state(x), 'host-down')
    assert.equal(
      cluster.reports(d, 'displaced', x).reports(b, 'displaced', x).state(x),
      'displaced',
    )
  })

  it('is refuted by a higher incarnation, until it is reported of that one', () => {
    const cluster = new Cluster().reports(a, 'host-down', x).reports(b, 'host-down', x).refutes(x)
    assert.equal(cluster.state(x), 'alive')
    cluster.reports(a, 'host-down', x).reports(b, 'host-down', x)
    assert.equal(cluster.state(x), 'host-down')
  })

  it('about an unknown incarnation has no effect', () => {
    const cluster = new Cluster()
    const word = {
      node: x,
      incarnation: 2 ** 52,
      observer: 1,
      state: 'host-down',
    } as const
    cluster.failureReports.update(a, [word])
    cluster.failureReports.update(b, [word])
    assert.equal(cluster.state(x), 'alive')
  })

  it('removes no route if only one says so, whatever it says and however often', () => {
    fc.assert(
      fc.property(
        fc.array(
          fc.tuple(
            fc.constantFrom<NodeFailureState>('host-down', 'displaced', 'agent-down'),
            fc.subarray(everybody),
          ),
        ),
        (words) => {
          const cluster = new Cluster()
          for (const [state, nodes] of words) {
            cluster.reports(a, state, ...nodes)
            for (const node of everybody) {
              assert.ok(['alive', 'suspect'].includes(cluster.state(node)))
            }
          }
        },
      ),
    )
  })

  it('is believed from a single other node', () => {
    const cluster = new Cluster().reports(a, 'host-down', b, c, d, x, y)
    assert.equal(cluster.state(x), 'suspect')
    assert.equal(cluster.state(x, a), 'host-down')
  })

  it('gives the same result in any order', () => {
    const words = [
      [a, 'host-down', x],
      [b, 'displaced', x],
      [c, 'host-down', x],
      [x, 'host-down', a],
      [y, 'host-down', a],
      [b, 'agent-down', y],
      [d, 'host-down', y],
    ] as const
    const judge = (order: readonly (readonly [NodeId, NodeFailureState, NodeId])[]) => {
      const cluster = new Cluster()
      for (const [author, state, node] of order) cluster.reports(author, state, node)
      return everybody.map((node) => cluster.state(node))
    }
    const expected = judge(words)
    fc.assert(
      fc.property(fc.shuffledSubarray([...words], { minLength: words.length }), (order) => {
        assert.deepEqual(judge(order), expected)
      }),
    )
  })

  it('names every node whose state changes', () => {
    const anyWord = fc.record({
      author: fc.constantFrom(...everybody),
      nodes: fc.subarray(everybody),
      refutes: fc.boolean(),
    })
    fc.assert(
      fc.property(fc.array(anyWord, { maxLength: 20 }), (steps) => {
        const cluster = new Cluster()
        for (const { author, nodes, refutes } of steps) {
          const before = new Map(everybody.map((node) => [node, cluster.state(node)]))
          if (refutes) {
            const incarnation = (cluster.incarnations.get(author) ?? 0) + 1
            cluster.incarnations.set(author, incarnation)
          }
          const words = nodes.map((node) => ({
            node,
            incarnation: cluster.incarnations.get(node) ?? 0,
            observer: cluster.incarnations.get(author) ?? 0,
            state: 'host-down' as const,
          }))
          const touched = cluster.failureReports.update(author, words)
          for (const node of everybody) {
            if (cluster.state(node) !== before.get(node)) assert.ok(touched.has(node))
          }
        }
      }),
    )
  })
})

describe('two halves that missed each other', () => {
  const left = [a, b, c]
  const right = [d, x, y]
  const parted = (): Cluster => {
    const cluster = new Cluster()
    for (const author of left) cluster.reports(author, 'host-down', ...right)
    for (const author of right) cluster.reports(author, 'host-down', ...left)
    return cluster
  }

  it('miss nobody once they hear from each other', () => {
    const cluster = parted()
    for (const node of everybody) assert.equal(cluster.state(node), 'alive')
  })

  it('miss nobody while they refute it, in any order', () => {
    fc.assert(
      fc.property(fc.shuffledSubarray(everybody, { minLength: everybody.length }), (order) => {
        const cluster = parted()
        for (const refuter of order) {
          cluster.refutes(refuter)
          for (const node of everybody) {
            assert.ok(['alive', 'suspect'].includes(cluster.state(node)), cluster.state(node))
          }
        }
      }),
    )
  })

  it('miss the nodes that both have missed, once they have checked again', () => {
    const cluster = new Cluster()
    for (const author of [a, b]) cluster.reports(author, 'host-down', c, d, x)
    for (const author of [c, d]) cluster.reports(author, 'host-down', a, b, x)
    assert.equal(cluster.state(x), 'alive', 'for a moment nobody knows')
    for (const node of [a, b, c, d]) cluster.refutes(node)
    for (const node of [a, d]) cluster.reports(node, 'host-down', x)
    assert.equal(cluster.state(x), 'host-down')
  })
})
