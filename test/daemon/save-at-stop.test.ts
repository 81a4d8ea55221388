/** Tests what a stopping agent writes to its state directory. */

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { loadOrCreateIdentity } from '../../src/adapters/store/identity.ts'
import { openStore } from '../../src/adapters/store/store.ts'
import { saveAtStop } from '../../src/daemon/save-at-stop.ts'
import { makeRecord, testNode } from '../core/fixtures.ts'

const other = testNode(2)
const entry = other.signer(makeRecord(other))
const unsaved = {
  own: undefined,
  known: [{ entry, remainMs: Number.POSITIVE_INFINITY }],
  lists: [],
}

async function openStateDirectory(t: TestContext) {
  const stateDir = await mkdtemp(join(tmpdir(), 'starling-last-save-'))
  t.after(() => rm(stateDir, { recursive: true }))
  const { id: self } = await loadOrCreateIdentity(stateDir, () => randomBytes(32))
  return { stateDir, self, store: await openStore(stateDir, self) }
}

test('the next run finds what the agent has not stored before', async (t) => {
  const destination = await openStateDirectory(t)
  assert.equal(await saveAtStop(unsaved, destination), undefined)
  const { known } = await destination.store.load()
  assert.equal(known[0]?.entry.hash, entry.hash)
})

test('a directory that the operator has emptied stays empty', async (t) => {
  const destination = await openStateDirectory(t)
  await rm(join(destination.stateDir, 'identity'))
  assert.equal(await saveAtStop(unsaved, destination), undefined)
  assert.deepEqual(await readdir(destination.stateDir), [])
})
