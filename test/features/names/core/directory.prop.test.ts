/** Tests that the index of names equals one that is built afresh. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { NodeId } from '../../../../src/core/records/record.ts'
import { Directory } from '../../../../src/features/names/core/directory.ts'
import { linesWith } from '../../../../src/features/names/core/name-list.ts'
import { fc } from '../../../seed.ts'

/** Lines after two with the longest lie beyond what a place can point to. */
const names = ['db', 'db.shop', 'web', 'd', 'x'.repeat(9_000)]
const lineOf = (all: readonly string[]): string => `10.0.0.2 ${all.join(' ')}`
const update = fc.tuple(
  fc.constantFrom(...(['a', 'b', 'c'] as NodeId[])),
  fc.array(fc.subarray(names, { minLength: 1 }), { maxLength: 3 }),
)

it('after any updates, the places of a name lead to all lines that have it', () => {
  fc.assert(
    fc.property(fc.array(update), (updates) => {
      const directory = new Directory()
      for (const [node, containers] of updates)
        directory.update(node, containers.map(lineOf).join('\n'))
      const last = [...new Map(updates)].filter(([, containers]) => containers.length > 0)
      assert.equal(directory.lists.length, last.length)
      for (const name of names) {
        const having = last.filter(([, containers]) => containers.flat().includes(name))
        const found = directory.placesOf(name).flatMap((place) => directory.at(place) ?? [])
        assert.deepEqual(
          found.map(({ node, lines }) => [node, linesWith(lines, name)]).sort(),
          having
            .map(([node, all]) => [node, all.filter((each) => each.includes(name)).map(lineOf)])
            .sort(),
        )
      }
    }),
  )
})
