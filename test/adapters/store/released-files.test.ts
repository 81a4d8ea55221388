/** Tests that the files of release 0.2.0 can be read completely, and that a record keeps the same bytes. */

import assert from 'node:assert/strict'
import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadOrCreateIdentity } from '../../../src/adapters/store/identity.ts'
import { openLeaseStore } from '../../../src/adapters/store/lease-store.ts'
import { decodeOwnState, packOwnState } from '../../../src/adapters/store/state-file-codec.ts'
import { openStore } from '../../../src/adapters/store/store.ts'
import { isRecord } from '../../../src/core/records/record.ts'
import { decodeAndVerifyEntry } from '../../../src/wire/codec.ts'
import { createEntrySigner } from '../../../src/wire/signature.ts'
import { withTempDirectory } from './temp-directory.ts'

const released = join(import.meta.dirname, '../../released/state')

test('the state directory of the released version can be read whole', () =>
  withTempDirectory(async (directory) => {
    await cp(released, directory, { recursive: true })
    const keys = await loadOrCreateIdentity(directory, () => assert.fail('a new identity was made'))
    const { own, known } = await (await openStore(directory, keys.id)).load()
    assert.ok(own.entry && isRecord(own.entry))
    const { body, envelope } = own.entry
    assert.equal(body.name, 'h1')
    assert.deepEqual(
      body.claims.map(({ prefix, state, used }) => [prefix.text, state, used]),
      [['172.16.4.0/22', 'confirmed', true]],
    )
    assert.deepEqual(
      own.announced.map(({ text }) => text),
      ['10.1.0.0/16'],
    )
    const names = known.flatMap(({ entry }) => (isRecord(entry) ? [entry.body.name] : []))
    assert.deepEqual(names, ['h2'])
    const leases = await openLeaseStore(directory, keys.id, true)
    assert.ok(typeof leases.stored === 'object')
    assert.deepEqual(
      leases.stored.leases.map(({ attachment, address }) => [attachment.id, address.text]),
      [['c1', '172.16.5.213']],
    )
    await leases.close()
    // The contents, signed again, have the bytes that agents of that version write and read.
    assert.deepEqual(createEntrySigner(keys)(body).envelope, envelope)
    assert.ok(decodeAndVerifyEntry(envelope).ok)
  }))

test('credentials are stored under the keys that released versions read', () => {
  const certificate = new Uint8Array([1])
  const revocation = new Uint8Array([2])
  const bare = { entry: undefined, incarnation: 1, announced: [], gateways: [] }
  const own = { ...bare, certificate, credentials: [revocation] }
  const packed = packOwnState(own)
  assert.partialDeepStrictEqual(packed, { certificate, papers: [revocation] })
  assert.deepEqual(decodeOwnState(packed), own)
})
