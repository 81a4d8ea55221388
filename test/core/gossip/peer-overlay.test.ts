/** Tests which nodes connect to each other, by the resulting graph. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { selectGossipNeighbours } from '../../../src/core/gossip/peer-overlay.ts'
import { fullMeshNodeLimit } from '../../../src/core/records/connected-peers.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { nodesInIdOrder } from '../fixtures.ts'

const idsOf = (count: number): NodeId[] => nodesInIdOrder(count).map(({ id }) => id)

type Graph = ReadonlyMap<NodeId, ReadonlySet<NodeId>>

const graphOf = (members: readonly NodeId[]): Graph =>
  new Map(members.map((self) => [self, new Set(selectGossipNeighbours(self, members))]))

/** Returns the number of steps from the first member to each one that can be reached. */
function distances(graph: Graph): Map<NodeId, number> {
  const [start] = graph.keys()
  assert.ok(start)
  const found = new Map([[start, 0]])
  // A Map iterates in order of insertion, including entries added during the loop.
  for (const [node, distance] of found) {
    for (const next of graph.get(node) ?? []) if (!found.has(next)) found.set(next, distance + 1)
  }
  return found
}

const degrees = (graph: Graph): number[] => [...graph.values()].map(({ size }) => size)

describe('the overlay', () => {
  it(`connects everybody to everybody up to ${fullMeshNodeLimit} nodes`, () => {
    for (const count of [1, 2, 3, fullMeshNodeLimit]) {
      const members = idsOf(count)
      for (const self of members) {
        assert.deepEqual(
          selectGossipNeighbours(self, members),
          members.filter((id) => id !== self),
        )
      }
    }
  })

  for (const count of [fullMeshNodeLimit + 1, 100, 1_000]) {
    const members = idsOf(count)
    const graph = graphOf(members)

    it(`of ${count} nodes is symmetric and has no loops`, () => {
      for (const [self, others] of graph) {
        assert.ok(!others.has(self))
        for (const other of others) assert.ok(graph.get(other)?.has(self), `${self} ${other}`)
      }
    })

    it(`of ${count} nodes is connected, in few steps`, () => {
      const found = distances(graph)
      assert.equal(found.size, count)
      assert.ok(Math.max(...found.values()) <= 8)
    })

    it(`of ${count} nodes gives every node watchers, but not too many`, () => {
      const all = degrees(graph)
      assert.ok(Math.min(...all) >= 4)
      assert.ok(Math.max(...all) <= 24, `${Math.max(...all)}`)
    })
  }

  it('does not depend on the order of the list, nor on whether a node lists itself', () => {
    const members = idsOf(100)
    const [self] = members
    assert.ok(self)
    const expected = selectGossipNeighbours(self, members)
    assert.deepEqual(selectGossipNeighbours(self, [...members].reverse()), expected)
    assert.deepEqual(
      selectGossipNeighbours(self, [...members.slice(1), ...members.slice(1)]),
      expected,
    )
  })

  it('moves few connections when one of 1000 nodes joins or leaves', () => {
    const members = idsOf(1_000)
    const newcomer = members[500]
    assert.ok(newcomer)
    const without = graphOf(members.filter((id) => id !== newcomer))
    const all = graphOf(members)
    let moved = 0
    for (const [self, before] of without) {
      const after = all.get(self) ?? new Set()
      moved += [...before].filter((id) => !after.has(id)).length
      moved += [...after].filter((id) => id !== newcomer && !before.has(id)).length
    }
    // Two neighbours on each side move by one place: three pairs, seen from both ends.
    assert.ok(moved <= 6, `${moved}`)
    assert.ok((all.get(newcomer)?.size ?? 0) <= 24)
  })
})
