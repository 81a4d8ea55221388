/** Tests that the index of names equals one that is built afresh. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import fc from 'fast-check'
import type { NodeId } from '../../../../src/core/records/record.ts'
import { Directory } from '../../../../src/features/names/core/directory.ts'

const names = ['db', 'db.shop', 'web', 'd']
const update = fc.tuple(
  fc.constantFrom(...(['a', 'b', 'c'] as NodeId[])),
  fc.array(fc.subarray(names, { minLength: 1 }), { maxLength: 3 }),
)

it('after any updates, the candidates for a name are the nodes that have it', () => {
  fc.assert(
    fc.property(fc.array(update), (updates) => {
      const directory = new Directory()
      for (const [node, containers] of updates)
        directory.update(node, containers.map((each) => `10.0.0.2 ${each.join(' ')}`).join('\n'))
      const last = [...new Map(updates)].filter(([, containers]) => containers.length > 0)
      assert.equal(directory.lists.size, last.length)
      for (const name of names) {
        const having = last.filter(([, containers]) => containers.flat().includes(name))
        assert.deepEqual(directory.candidates(name).toSorted(), having.map(([node]) => node).sort())
      }
    }),
  )
})
