/** Tests the token bucket. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TokenBucket } from '../../../src/core/step/token-bucket.ts'

test('a bucket is empty at its limit, and full again after its time', () => {
  const bucket = new TokenBucket({ burst: 2, perMinute: 60 })
  assert.ok(bucket.tryTake(1, 0) && bucket.tryTake(1, 0))
  assert.equal(bucket.tryTake(1, 999), false)
  assert.equal(bucket.tryTake(1, 1_000), true)
  assert.equal(bucket.tryTake(3, 600_000), false, 'it never holds more than its burst')
})

test('a debt to a bucket says how long it takes to repay', () => {
  const bucket = new TokenBucket({ burst: 10, perMinute: 60 })
  assert.equal(bucket.charge(10, 0), 0)
  assert.equal(bucket.charge(5, 0), 5_000)
  assert.equal(bucket.charge(0, 5_000), 0)
})
