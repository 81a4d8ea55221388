/** Tests that an agent refuses to start if the kernel would kill it for lack of memory. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkMemoryLimit } from '../../../src/adapters/host/memory.ts'

const mebibyte = 1024 * 1024

test('a limit too low for an agent is reported, with the minimum', () => {
  assert.equal(
    checkMemoryLimit(64 * mebibyte),
    'the memory limit of 64 MiB is too low, the kernel would kill the agent: give it at least 128 MiB',
  )
})

test('a high limit and no limit are fine', () => {
  for (const limit of [128 * mebibyte, 2 ** 40, 0, 2 ** 63]) {
    assert.equal(checkMemoryLimit(limit), undefined, `${limit}`)
  }
})
