/** Tests which wider pool the agent advises. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { widenPoolByOneBit } from '../../../src/core/ip/unused-pool.ts'
import { parsePrefixOrThrow } from '../fixtures.ts'

test('a wider pool has twice the size, and no public addresses', () => {
  for (const [pool, wider] of [
    ['10.48.0.0/12', '10.32.0.0/11'],
    ['100.80.0.0/12', '100.64.0.0/11'],
    ['fd00:5::/48', 'fd00:5::/47'],
    ['172.16.0.0/12', undefined],
    ['10.0.0.0/8', undefined],
    ['fd00::/16', undefined],
  ] as const)
    assert.equal(widenPoolByOneBit(parsePrefixOrThrow(pool))?.text, wider, pool)
})
