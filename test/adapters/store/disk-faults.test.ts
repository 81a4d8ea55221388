/** Tests the directory store on failing disks and under kill -9. Needs root for mounts. */

import assert from 'node:assert/strict'
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { describe, it } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { DurableFile, ReservedDiskSpace } from '../../../src/adapters/store/durable-file.ts'
import { loadOrCreateIdentity } from '../../../src/adapters/store/identity.ts'
import { openStore } from '../../../src/adapters/store/store.ts'
import { localNodeKeyPair } from '../../conformance/store.ts'
import { LoopDeviceDisk } from '../../e2e/disk.ts'
import {
  collectProcessOutput,
  spawnStoreWriter,
  spawnStoreWriterOnTmpfs,
  withTempDirectory,
} from './temp-directory.ts'

describe('store under kill -9', () => {
  it('has the last state that was written, or the one being written', () =>
    withTempDirectory(async (directory) => {
      let durable = 0
      for (let round = 0; round < 8; round += 1) {
        const writer = spawnStoreWriter('loop', directory)
        durable = await killAfter(writer, { writes: 1 + round * 3, before: durable })
        const keys = await loadOrCreateIdentity(directory, () =>
          assert.fail('a new identity was made'),
        )
        assert.equal(keys.id, localNodeKeyPair.id)
        const store = await openStore(directory, keys.id)
        const { own } = await store.load()
        assert.ok(
          own.incarnation === durable || own.incarnation === durable + 1,
          `${own.incarnation} after ${durable}`,
        )
        durable = own.incarnation
        assert.deepEqual((await readdir(directory)).sort(), ['identity', 'own', 'reserve'])
      }
    }))

  it('has a whole identity or none if killed during its start', () =>
    withTempDirectory(async (scratch) => {
      for (let round = 0; round < 6; round += 1) {
        const directory = join(scratch, String(round))
        const writer = spawnStoreWriter('loop', directory)
        // No pause, so that the writer is killed while it is still starting.
        const hasBegun = async () => (await readdir(scratch)).includes(String(round))
        await until('the writer makes its directory', hasBegun, 60_000, { pauseMs: 0 })
        writer.kill('SIGKILL')
        await once(writer, 'close')
        assert.equal(
          (await loadOrCreateIdentity(directory, () => localNodeKeyPair.seed)).id,
          localNodeKeyPair.id,
        )
      }
    }))
})

describe('store on a disk that fails', () => {
  it('says what to do if the filesystem is read-only', () =>
    withTempDirectory(async (directory) => {
      const output = await collectProcessOutput(
        spawnStoreWriterOnTmpfs({ options: 'size=1m,ro', mode: 'once' }, directory),
      )
      assert.match(output, /^identity: unwritable: .*identity cannot be written \(EROFS\): mount/m)
      assert.match(output, /^own: unwritable: .*own cannot be written \(EROFS\)/m)
    }))

  it('says what to do if the disk is full, and continues with what fits', () =>
    withTempDirectory(async (directory) => {
      const output = await collectProcessOutput(
        spawnStoreWriterOnTmpfs({ options: 'size=64k', mode: 'once' }, directory),
      )
      assert.match(output, /^known: unwritable: .*known cannot be written \(ENOSPC\): free space/m)
      for (const step of ['identity', 'own', 'own again']) {
        assert.match(output, new RegExp(`^${step}: ok$`, 'm'))
      }
      assert.match(output, /^loaded 2$/m)
    }))

  it('keeps writing a growing file while another program takes all space that becomes free', () =>
    withTempDirectory(async (directory) => {
      const disk = await LoopDeviceDisk.mount(directory)
      try {
        const file = new DurableFile({ directory, name: 'own' }, new ReservedDiskSpace(directory))
        for (let round = 1; round <= 10; round += 1) {
          const contents = Buffer.alloc(round * 3_000, round)
          await file.replace(() => contents)
          assert.deepEqual(await readFile(join(directory, 'own')), contents)
          await disk.fill()
        }
      } finally {
        await disk.unmount()
      }
    }))

  it('says what to do if it has no permission', () =>
    withTempDirectory(async (directory) => {
      const output = await collectProcessOutput(spawnStoreWriter('unprivileged', directory))
      assert.match(output, /^identity: unwritable: .*identity cannot be written \(EACCES\): give/m)
      assert.match(output, /^own: unwritable: /m)
    }))
})

/** Kills the writer after that many writes, and returns the last number that it reported. */
async function killAfter(
  writer: ChildProcess,
  when: { writes: number; before: number },
): Promise<number> {
  assert.ok(writer.stdout)
  // Until the process has ended, its pid is in use and its temporary files are kept.
  const ended = once(writer, 'close')
  let last = when.before
  let writes = 0
  for await (const line of createInterface({ input: writer.stdout })) {
    if (line === 'ready') continue
    last = Number(line)
    writes += 1
    if (writes === when.writes) writer.kill('SIGKILL')
  }
  await ended
  return last
}
