/** Tests how long the agent remembers the MAC addresses that version 0.4.0 has drawn. */

import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { type FormerMac, ProjectStore } from '../../../src/features/compose/project-store.ts'
import type { AssignComposeRequest } from '../../../src/features/compose/proto/starling.ts'

const db: FormerMac = { project: 'shop', service: 'db', number: '1', mac: '06:53:4d:00:00:01' }
const blog: FormerMac = { ...db, project: 'blog', mac: '06:53:4d:00:00:02' }

const forget = (project: string): AssignComposeRequest => ({
  project,
  add: [],
  remove: ['*'],
  file: null,
  mounts: [],
  containers: [],
  reservation: null,
  sweep: false,
})

test('a MAC address that 0.4.0 draws after a downgrade replaces the stored one', () => {
  const store = new ProjectStore('/nowhere')
  const redrawn = { ...db, mac: '06:53:4d:00:00:03' }
  assert.equal(store.rememberFormerMacs([db, blog]), true)
  assert.equal(store.rememberFormerMacs([db]), false)
  assert.equal(store.rememberFormerMacs([redrawn]), true)
  assert.deepEqual(store.formerMacs, [redrawn, blog])
})

test('MAC addresses outlast a restart, and go when their project is forgotten', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'starling-projects-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const before = new ProjectStore(directory)
  before.rememberFormerMacs([db, blog])
  await before.save()

  const store = new ProjectStore(directory)
  await store.load()
  store.assign(forget('shop'))
  assert.deepEqual(store.formerMacs, [blog])
  store.assign(forget('blog'))
  await store.save()
  assert.deepEqual(readdirSync(directory), [])
})
