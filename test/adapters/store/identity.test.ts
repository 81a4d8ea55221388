/** Tests that the identity is created once, never changes, and is never silently replaced. */

import assert from 'node:assert/strict'
import { mkdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { loadOrCreateIdentity } from '../../../src/adapters/store/identity.ts'
import { openStore } from '../../../src/adapters/store/store.ts'
import { StoreError } from '../../../src/adapters/store/store-error.ts'
import { localNodeKeyPair, makeOwnNodeState, testKeyPair } from '../../conformance/store.ts'
import { withTempDirectory } from './temp-directory.ts'

const seed = () => localNodeKeyPair.seed
const noSeed = () => assert.fail('a new identity was made')

async function refusal(directory: string): Promise<StoreError> {
  try {
    await loadOrCreateIdentity(directory, noSeed)
  } catch (thrown) {
    assert.ok(thrown instanceof StoreError, String(thrown))
    return thrown
  }
  return assert.fail('it was opened')
}

describe('identity', () => {
  it('is created once, with its directory, for its owner alone', () =>
    withTempDirectory(async (scratch) => {
      const directory = join(scratch, 'var', 'starling')
      const created = await loadOrCreateIdentity(directory, seed)
      assert.equal(created.id, localNodeKeyPair.id)
      assert.equal((await loadOrCreateIdentity(directory, noSeed)).id, created.id)
      assert.equal((await stat(directory)).mode & 0o777, 0o700)
      assert.equal((await stat(join(directory, 'identity'))).mode & 0o777, 0o600)
    }))

  it('is the same for all processes that create it at the same time', () =>
    withTempDirectory(async (directory) => {
      const opened = await Promise.all(
        Array.from({ length: 8 }, (_, index) =>
          loadOrCreateIdentity(directory, () => testKeyPair(index + 10).seed),
        ),
      )
      assert.equal(new Set(opened.map(({ id }) => id)).size, 1)
    }))

  it('is refused if cut short at any byte', () =>
    withTempDirectory(async (directory) => {
      await loadOrCreateIdentity(directory, seed)
      const file = join(directory, 'identity')
      const whole = await readFile(file)
      for (let length = 0; length < whole.length; length += 1) {
        await writeFile(file, whole.subarray(0, length))
        const error = await refusal(directory)
        assert.equal(error.code, 'damaged', `${length} bytes`)
        assert.match(error.message, /identity is damaged .*restore it from a backup, or remove/)
      }
    }))

  it('is refused if any byte was changed', () =>
    withTempDirectory(async (directory) => {
      await loadOrCreateIdentity(directory, seed)
      const file = join(directory, 'identity')
      const whole = await readFile(file)
      for (let at = 0; at < whole.length; at += 1) {
        const altered = Buffer.from(whole)
        altered[at] = (altered[at] ?? 0) ^ 1
        await writeFile(file, altered)
        assert.equal((await refusal(directory)).code, 'damaged', `byte ${at}`)
      }
    }))

  it('is refused if a newer version wrote it', () =>
    withTempDirectory(async (directory) => {
      await loadOrCreateIdentity(directory, seed)
      const file = join(directory, 'identity')
      const text = await readFile(file, 'latin1')
      await writeFile(file, text.replace('identity 1', 'identity 2'))
      assert.equal((await refusal(directory)).code, 'newer-version')
    }))

  for (const name of ['own', 'known'] as const) {
    it(`is not created again if \`${name}\` of a former one is left`, () =>
      withTempDirectory(async (directory) => {
        const store = await openStore(directory, (await loadOrCreateIdentity(directory, seed)).id)
        if (name === 'own') await store.persistOwnState(makeOwnNodeState(1))
        else await store.persistKnownEntries([])
        await rm(join(directory, 'identity'))
        const error = await refusal(directory)
        assert.equal(error.code, 'missing-identity')
        assert.ok(error.message.includes(join(directory, name)), error.message)
      }))
  }

  it('is refused if a directory has its name, and the message says what to do', () =>
    withTempDirectory(async (directory) => {
      await mkdir(join(directory, 'identity'))
      const error = await refusal(directory)
      assert.equal(error.code, 'unreadable')
      assert.match(error.message, /remove the directory/)
    }))
})
