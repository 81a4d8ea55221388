/** Tests what the bundle of the web page contains. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { buildPageInMemory } from '../../../packaging/page.ts'
import { projectRoot } from '../../project-root.ts'

test('the page has no code of the address parser', async () => {
  const { outputs } = await buildPageInMemory(projectRoot)
  const bundled = Object.keys(outputs['dist/page/page.js']?.inputs ?? {})
  assert.ok(bundled.some((file) => file.endsWith('page.tsx')))
  assert.deepEqual(
    bundled.filter((file) => file.includes('ip-num')),
    [],
  )
})
