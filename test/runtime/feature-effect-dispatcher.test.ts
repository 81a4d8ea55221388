/** Tests how effects reach the adapters of features. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FeatureEffectDispatcher } from '../../src/runtime/feature-effect-dispatcher.ts'

test('an effect reaches each subscriber of its type, even after another subscriber has thrown', () => {
  const calls: unknown[] = []
  const failure = new Error('broken')
  const effects = new FeatureEffectDispatcher((thrown) => calls.push(thrown))
  const unsubscribe = effects.subscribe({ 'bridge-configured': () => assert.fail(failure) })
  effects.subscribe({
    'bridge-configured': () => calls.push('bridge'),
    'lease-granted': () => calls.push('lease'),
  })
  effects.dispatch({ type: 'bridge-configured' })
  unsubscribe()
  effects.dispatch({ type: 'bridge-configured' })
  assert.deepEqual(calls, [failure, 'bridge', 'bridge'])
})
