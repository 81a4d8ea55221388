/** Tests the file in which the agent remembers containers' labels. */

import assert from 'node:assert/strict'
import { lstatSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ContainerLabelStore } from '../../../src/features/docker/container-label-store.ts'
import { directoryWithUnreadable } from '../../unreadable-files.ts'

test('a file that cannot be read is not replaced', async (t) => {
  const file = join(directoryWithUnreadable(t, 'docker-labels'), 'docker-labels')
  const store = new ContainerLabelStore(file)
  store.set('one', { project: 'shop' })
  await store.lastWrite
  assert.equal(store.labelsOf('one')?.project, 'shop')
  assert.ok(lstatSync(file).isSymbolicLink())
})
