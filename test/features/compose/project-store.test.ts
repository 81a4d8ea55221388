/** Tests how long the agent remembers MAC addresses that cannot be derived. */

import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { ProjectStore } from '../../../src/features/compose/project-store.ts'
import type { AssignComposeRequest } from '../../../src/features/compose/proto/starling.ts'

const db = { project: 'shop', service: 'db', number: '1', mac: '06:53:4d:00:00:01' }
const blog = { ...db, project: 'blog', mac: '06:53:4d:00:00:02' }

const forget = (project: string): AssignComposeRequest => ({
  project,
  add: [],
  remove: ['*'],
  file: null,
  mounts: [],
  containers: [],
  standings: [],
  reservation: null,
  drain: null,
  sweep: false,
})

test('MAC addresses outlast a restart, and go when their project is forgotten', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'starling-projects-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const before = new ProjectStore(directory)
  before.formerMacs = [db, blog]
  await before.save()

  const store = new ProjectStore(directory)
  await store.load()
  store.assign(forget('shop'))
  assert.deepEqual(store.formerMacs, [blog])
  store.assign(forget('blog'))
  await store.save()
  assert.deepEqual(readdirSync(directory), [])
})
