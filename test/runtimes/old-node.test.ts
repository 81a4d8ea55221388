/** Starts the bundle on a real Node 12, which can parse nothing but its first file. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { oldNodeDirectory } from '../../setup/runtimes.ts'

test('Node 12 gets one line that names the version to install, and exit code 2', () => {
  const program = join(import.meta.dirname, '../../dist/starling.js')
  const node = join(oldNodeDirectory, 'bin/node')
  const { status, stderr } = spawnSync(node, [program, '--version'], { encoding: 'utf8' })
  assert.match(stderr, /^starling needs Node 24 or later; this is v12\.[^\n]*\n$/)
  assert.equal(status, 2)
})
