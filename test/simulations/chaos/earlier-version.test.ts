/** Tests that an earlier release runs with its own packages, and not with today's. */

import assert from 'node:assert/strict'
import { readFileSync, realpathSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { lockOf } from '../../../packaging/lock.ts'
import {
  checkOutEarlierVersion,
  latestReleaseCommit,
} from '../../../simulations/chaos/earlier-version.ts'
import { projectRoot } from '../../project-root.ts'

test('the latest release is built once, with the packages of its own lock file', async (t) => {
  const checkout = await checkOutEarlierVersion(latestReleaseCommit)
  if (!checkout) return t.skip('the released version is not in the history of this clone')
  assert.ok(!realpathSync(join(checkout, 'node_modules')).startsWith(`${projectRoot}/`))
  // An entry without a version is a link.
  const locked = [...(await lockOf(checkout))].filter(
    ([path, { version, dev, optional }]) => path && version && !dev && !optional,
  )
  assert.ok(locked.length > 0)
  for (const [path, { version }] of locked) {
    const installed = JSON.parse(readFileSync(join(checkout, path, 'package.json'), 'utf8'))
    assert.equal(installed.version, version, path)
  }
  const builtAt = () => statSync(join(checkout, 'dist/starling.js')).mtimeMs
  const before = builtAt()
  assert.equal(await checkOutEarlierVersion(latestReleaseCommit.slice(0, 7)), checkout)
  assert.equal(builtAt(), before)
})
