/** Compares the list with a sorted set, at sizes that split and empty its chunks. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AddressOrderedList } from '../../../src/core/addresses/address-ordered-list.ts'
import { address } from '../../../src/core/ip/address.ts'
import { fc } from '../../seed.ts'

test('items stay in the order of their addresses, in whatever order they come and go', () => {
  const rising = Array.from({ length: 2_000 }, (_, at) => at)
  const falling = rising.toReversed()
  const drawn = fc.sample(fc.nat(1_999), { numRuns: 6_000, unbiased: true })
  const list = new AddressOrderedList<number>((item) => address(4, BigInt(item)))
  const model = new Set<number>()
  for (const [step, item] of [rising, rising, falling, falling, drawn, rising].flat().entries()) {
    if (model.delete(item)) list.delete(item)
    else {
      model.add(item)
      list.add(item)
    }
    if (step % 100 === 99)
      assert.deepEqual(
        list.toArray(),
        [...model].sort((a, b) => a - b),
      )
  }
})
