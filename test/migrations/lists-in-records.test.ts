/** Tests that the services of 0.2.0 survive a crash right after the first start of this version. */

import assert from 'node:assert/strict'
import { cp } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadOrCreateIdentity } from '../../src/adapters/store/identity.ts'
import { openStore } from '../../src/adapters/store/store.ts'
import { allLinesOfList } from '../../src/core/lists/pages.ts'
import { findContainerListHeader, recordUnlessTombstone } from '../../src/core/records/record.ts'
import { createEntrySigner } from '../../src/wire/signature.ts'
import { withTempDirectory } from '../adapters/store/temp-directory.ts'
import { projectRoot } from '../project-root.ts'

test('the list of services is on the disk before a new record replaces its text', () =>
  withTempDirectory(async (directory) => {
    await cp(join(projectRoot, 'test/released/0.2.0-65f6147/state'), directory, { recursive: true })
    const keys = await loadOrCreateIdentity(directory, () => assert.fail('a new identity was made'))
    const store = await openStore(directory, keys.id)
    const { own } = await store.load()
    const record = recordUnlessTombstone(own.entry) ?? assert.fail()
    const entry = createEntrySigner(keys)({ ...record, software: '0.6.0' })
    await store.persistOwnState({ ...own, entry })

    const { lists = [] } = await (await openStore(directory, keys.id)).load()
    const services = new Map(lists.find(({ node }) => node === keys.id)?.lists).get('services')
    assert.ok(services && allLinesOfList(services).some((line) => / [@=]10\./.test(line)))
    assert.equal(services.root, findContainerListHeader(record, 'services')?.root)
  }))
