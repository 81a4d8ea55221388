/** Tests which nodes a node watches. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { NodeId } from '../../../src/core/records/record.ts'
import { ringNeighbours } from '../../../src/core/records/ring.ts'
import { fc } from '../../seed.ts'
import { nodesInIdOrder } from '../fixtures.ts'

const ids = nodesInIdOrder(64).map(({ id }) => id)

/** Generates a ring, some of whose members are present. */
const ring = fc
  .subarray(ids, { minLength: 1 })
  .chain((members) => fc.tuple(fc.constant(members), fc.subarray(members, { minLength: 1 })))
  .map(([members, standing]) => ({ members, standing: new Set(standing) }))

describe('the span of a node', () => {
  it('contains two present neighbours on each side, and all absent nodes before them', () => {
    fc.assert(
      fc.property(ring, ({ members, standing }) => {
        for (const self of standing) {
          const span = ringNeighbours(self, members, (node) => standing.has(node))
          assert.ok(!span.has(self))
          const found = [...span].filter((node) => standing.has(node))
          assert.equal(found.length, Math.min(4, standing.size - 1))
        }
      }),
    )
  })

  it('is mutual among present nodes', () => {
    fc.assert(
      fc.property(ring, ({ members, standing }) => {
        const stands = (node: NodeId) => standing.has(node)
        for (const self of standing) {
          for (const other of ringNeighbours(self, members, stands)) {
            if (stands(other)) assert.ok(ringNeighbours(other, members, stands).has(self))
          }
        }
      }),
    )
  })

  it('leaves no missing node without watchers: four, or all that are left', () => {
    fc.assert(
      fc.property(ring, ({ members, standing }) => {
        const stands = (node: NodeId) => standing.has(node)
        for (const gone of members.filter((node) => !stands(node))) {
          const watchers = [...standing].filter((self) =>
            ringNeighbours(self, members, stands).has(gone),
          )
          assert.ok(watchers.length >= Math.min(4, standing.size), `${watchers.length}`)
        }
      }),
    )
  })

  it('is known for a node that is not on the ring yet', () => {
    const [self, ...members] = ids
    assert.ok(self)
    assert.deepEqual(
      [...ringNeighbours(self, members, () => true)].sort(),
      [...ringNeighbours(self, ids, () => true)].sort(),
    )
  })

  it('does not grow with the ring', () => {
    for (const self of ids) assert.equal(ringNeighbours(self, ids, () => true).size, 4)
  })
})
