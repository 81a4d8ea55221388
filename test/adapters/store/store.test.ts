/** Runs the conformance suite on the directory store, and tests what it reports about damaged files. */

import assert from 'node:assert/strict'
import { mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { crc32 } from 'node:zlib'
import { openStore } from '../../../src/adapters/store/store.ts'
import { StoreError } from '../../../src/adapters/store/store-error.ts'
import {
  localNodeKeyPair,
  makeOwnNodeState,
  makeSignedRecord,
  testKeyPair,
  testStoreConformance,
} from '../../conformance/store.ts'
import { withTempDirectory } from './temp-directory.ts'

testStoreConformance('a directory', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'starling-store-'))
  return {
    store: await openStore(directory, localNodeKeyPair.id),
    crashAndReopen: () => openStore(directory, localNodeKeyPair.id),
    close: () => rm(directory, { recursive: true, force: true }),
  }
})

const files = ['own', 'known'] as const

async function fill(directory: string): Promise<void> {
  const store = await openStore(directory, localNodeKeyPair.id)
  await store.persistOwnState(makeOwnNodeState(3))
  await store.persistKnownEntries([{ entry: makeSignedRecord(testKeyPair(2), 1), remainMs: 5_000 }])
}

/** Returns the error with which the directory is refused. */
async function refusal(directory: string, self = localNodeKeyPair.id): Promise<StoreError> {
  const store = await openStore(directory, self)
  try {
    await store.load()
  } catch (thrown) {
    assert.ok(thrown instanceof StoreError, String(thrown))
    return thrown
  }
  return assert.fail('it was loaded')
}

/** Returns a complete file of another format version. */
function ofVersion(bytes: Buffer, version: number): Buffer {
  const copy = Buffer.from(bytes)
  copy.writeUInt32BE(version, 8)
  copy.writeUInt32BE(crc32(copy.subarray(16), crc32(copy.subarray(0, 12))), 12)
  return copy
}

describe('state files', () => {
  for (const name of files) {
    it(`says that \`${name}\` is damaged if it is cut short at any byte`, () =>
      withTempDirectory(async (directory) => {
        await fill(directory)
        const file = join(directory, name)
        const whole = await readFile(file)
        for (let length = 0; length < whole.length; length += 1) {
          await writeFile(file, whole.subarray(0, length))
          const error = await refusal(directory)
          assert.equal(error.code, 'damaged', `${length} bytes`)
          assert.equal(error.file, file)
        }
      }))

    it(`says that \`${name}\` is damaged if any of its bytes was changed`, () =>
      withTempDirectory(async (directory) => {
        await fill(directory)
        const file = join(directory, name)
        const whole = await readFile(file)
        for (let at = 0; at < whole.length; at += 1) {
          const altered = Buffer.from(whole)
          altered[at] = (altered[at] ?? 0) ^ 0x10
          await writeFile(file, altered)
          assert.equal((await refusal(directory)).code, 'damaged', `byte ${at}`)
        }
      }))

    it(`says that \`${name}\` is of a newer version, and how to continue`, () =>
      withTempDirectory(async (directory) => {
        await fill(directory)
        const file = join(directory, name)
        await writeFile(file, ofVersion(await readFile(file), 2))
        const error = await refusal(directory)
        assert.equal(error.code, 'newer-version')
        assert.match(error.message, new RegExp(`${file} was written by a newer starling.*remove`))
      }))

    it(`says that \`${name}\` belongs to another identity`, () =>
      withTempDirectory(async (directory) => {
        await fill(directory)
        await rm(join(directory, name === 'own' ? 'known' : 'own'))
        const error = await refusal(directory, testKeyPair(9).id)
        assert.equal(error.code, 'foreign-key')
        assert.equal(error.file, join(directory, name))
        assert.ok(error.message.includes(localNodeKeyPair.id))
      }))

    it(`writes \`${name}\` so that only its owner can read it`, () =>
      withTempDirectory(async (directory) => {
        await fill(directory)
        assert.equal((await stat(join(directory, name))).mode & 0o777, 0o600)
      }))
  }

  it('does not confuse one file with another', () =>
    withTempDirectory(async (directory) => {
      await fill(directory)
      await writeFile(join(directory, 'own'), await readFile(join(directory, 'known')))
      assert.equal((await refusal(directory)).code, 'damaged')
    }))

  it('refuses an own state whose record another node wrote', () =>
    withTempDirectory(async (directory) => {
      const store = await openStore(directory, localNodeKeyPair.id)
      await store.persistOwnState({
        ...makeOwnNodeState(1),
        entry: makeSignedRecord(testKeyPair(2), 1),
      })
      assert.equal((await refusal(directory)).code, 'foreign-key')
    }))

  it('ignores and deletes the temporary file of a killed process', () =>
    withTempDirectory(async (directory) => {
      await fill(directory)
      // No process can have this pid: it is above the kernel's maximum.
      await writeFile(join(directory, 'own.0011.99999999.tmp'), 'half a fi')
      await writeFile(join(directory, `known.0011.${process.pid}.tmp`), 'half a fi')
      const store = await openStore(directory, localNodeKeyPair.id)
      assert.equal((await store.load()).own.incarnation, 3)
      assert.deepEqual((await readdir(directory)).sort(), ['known', 'own', 'reserve'])
    }))

  it('keeps the temporary file of a running process', () =>
    withTempDirectory(async (directory) => {
      await writeFile(join(directory, `own.0011.${process.ppid}.tmp`), 'half a fi')
      await writeFile(join(directory, 'report.99999999.tmp'), "the operator's")
      await openStore(directory, localNodeKeyPair.id)
      assert.deepEqual(await readdir(directory), [
        `own.0011.${process.ppid}.tmp`,
        'report.99999999.tmp',
      ])
    }))

  it('writes again after a failed write', () =>
    withTempDirectory(async (directory) => {
      const state = join(directory, 'state')
      const store = await openStore(state, localNodeKeyPair.id)
      await assert.rejects(async () => store.persistOwnState(makeOwnNodeState(1)), {
        code: 'unwritable',
      })
      await mkdir(state)
      await store.persistOwnState(makeOwnNodeState(2))
      assert.equal((await store.load()).own.incarnation, 2)
    }))
})
