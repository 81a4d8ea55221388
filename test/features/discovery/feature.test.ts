/** Tests when discovery is on. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { discoveryFeature } from '../../../src/features/discovery/feature.ts'
import { loadTestConfig } from '../../config/config-from-flags.ts'

test('a cluster key switches discovery on, unless the setting decides', () => {
  const isOn = (...args: string[]) => discoveryFeature.isEnabled?.(loadTestConfig(...args))
  const key = ['--cluster-key', 'ab'.repeat(32)]
  assert.deepEqual(
    [isOn(), isOn('--discover'), isOn(...key), isOn('--discover', 'off', ...key)],
    [false, true, true, false],
  )
})
