/** Tests that a feature costs nothing but its description while it is off. */

import assert from 'node:assert/strict'
import { registerHooks } from 'node:module'
import { test } from 'node:test'

test('the daemon loads no feature beyond its description by itself', async () => {
  const loaded: string[] = []
  registerHooks({
    load(url, context, next) {
      loaded.push(url)
      return next(url, context)
    },
  })
  await import('../../src/features/features.ts')
  await import('../../src/daemon/agent-command.ts')
  const ofFeatures = loaded.flatMap((url) => /(?<=src\/features\/[\w-]+\/).*/.exec(url) ?? [])
  assert.deepEqual([...new Set(ofFeatures)].sort(), [
    'codes.ts',
    'core/fields.ts',
    'core/files.ts',
    'core/obstacles.ts',
    'core/table.ts',
    'feature.ts',
  ])
  assert.deepEqual(
    loaded.filter((url) => /\/(dns-packet|prom-client|commander)\//.test(url)),
    [],
  )
})
