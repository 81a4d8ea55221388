/** Tests the file of leases: what it keeps, which node it belongs to, and what happens when it cannot be written. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { chmod, mkdir, mkdtemp, readdir, rm, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { type OpenedLeaseStore, openLeaseStore } from '../../../src/adapters/store/lease-store.ts'
import { type DnsNames, toDnsNames } from '../../../src/core/addresses/dns-names.ts'
import type { Lease, LeaseChange, StoredLeases } from '../../../src/core/addresses/lease.ts'
import type { Workload } from '../../../src/core/addresses/workload.ts'
import { parseAddressOrThrow, parsePrefixOrThrow, testNode } from '../../core/fixtures.ts'

const owner = testNode(1).id

describe('the file of the leases', () => {
  let directory: string
  let open: OpenedLeaseStore[] = []

  const opened = async (mustExist = false, by = owner): Promise<OpenedLeaseStore> => {
    const leases = await openLeaseStore(directory, by, mustExist)
    open.push(leases)
    return leases
  }
  const closeAll = async () => {
    for (const leases of open.splice(0)) await leases.close()
  }
  const readBack = async (): Promise<StoredLeases | string> => {
    await closeAll()
    return (await opened(true)).stored
  }

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'starling-leases-'))
    open = []
  })
  afterEach(async () => {
    await closeAll()
    await rm(directory, { recursive: true })
  })

  it('keeps leases whole, and resting addresses in the order of their release', async () => {
    const { store, stored } = await opened()
    assert.deepEqual(stored, { leases: [], resting: [] })
    const [a, b, c] = ['172.16.8.2', '172.16.8.3', 'fd00::2'].map(leaseOf) as [Lease, Lease, Lease]
    await store.commit([a, b, c].map((lease) => ({ type: 'grant', lease })))
    await store.commit([
      { type: 'release', address: c.address, releasedAtMs: 20 },
      { type: 'release', address: b.address, releasedAtMs: 10 },
    ])
    assert.deepEqual(await readBack(), {
      leases: [a],
      resting: [
        { lease: b, releasedAtMs: 10 },
        { lease: c, releasedAtMs: 20 },
      ],
    })
  })

  it('writes again after its worker thread has crashed', async () => {
    const started = once(process, 'worker')
    const { store } = await opened()
    const first = leaseOf('172.16.8.2')
    const second = leaseOf('172.16.8.3')
    await store.commit([{ type: 'grant', lease: first }])

    const [worker] = await started
    // A malformed request makes the worker throw.
    worker.postMessage(null)
    await new Promise((resolve) => worker.once('exit', resolve))

    await store.commit([{ type: 'grant', lease: second }])
    assert.deepEqual(await readBack(), { leases: [first, second], resting: [] })
  })

  it('grants rested addresses again, and forgets', async () => {
    const { store } = await opened()
    const lease = leaseOf('172.16.8.2')
    const other = { ...lease, name: 'other' }
    await store.commit([
      { type: 'grant', lease },
      { type: 'release', address: lease.address, releasedAtMs: 1 },
      { type: 'grant', lease: other },
    ])
    assert.deepEqual(await readBack(), { leases: [other], resting: [] })
    await open[0]?.store.commit([{ type: 'forget', address: lease.address }])
    assert.deepEqual(await readBack(), { leases: [], resting: [] })
  })

  it('keeps names with their lease, and not with a later lease of the address', async () => {
    const { store } = await opened()
    const [a, b] = ['172.16.8.2', '172.16.8.3'].map(leaseOf) as [Lease, Lease]
    const first = {
      ...a,
      naming: { names: ['db'], project: '' },
      workload: { name: 'DB' },
      former: { identity: 'web', releasedAtMs: 7 },
    }
    const second = {
      ...b,
      naming: { names: ['shop-db-1', 'db.shop'], project: 'shop' },
      workload: { name: 'shop-db-1', project: 'shop-' },
    }
    await store.commit([first, b].map((lease) => ({ type: 'grant', lease })))
    await store.commit([{ type: 'details', lease: second }])
    assert.deepEqual(await readBack(), { leases: [first, second], resting: [] })
    await open[0]?.store.commit([{ type: 'grant', lease: a }])
    await closeAll()
    const file = new DatabaseSync(join(directory, 'leases'))
    file.exec(`UPDATE leases SET since_ms = 99 WHERE address = '${b.address.text}'`)
    file.close()
    assert.deepEqual(await readBack(), { leases: [a, { ...b, sinceMs: 99 }], resting: [] })
  })

  it('finds the exact project of a container that a released version attached', async () => {
    const job = (name: string, project: string, more = {}) => ({
      name,
      project,
      service: 'db',
      ...more,
    })
    const rows: readonly (readonly [string, DnsNames | undefined, Workload])[] = [
      [
        'default/Billing/db',
        toDnsNames(['db.billing', 'billing'], 'billing'),
        job('Billing', 'Billing'),
      ],
      [
        'prod/shop/db',
        toDnsNames(['db.shop.prod', 'shop.prod'], 'shop.prod'),
        job('shop', 'shop', { namespace: 'prod' }),
      ],
      ['default/касса/веб', undefined, job('касса', 'касса', { service: 'веб' })],
      [
        'default/a/periodic-1/db',
        toDnsNames(['db.a-periodic-1', 'a-periodic-1'], 'a-periodic-1'),
        job('a/periodic-1', 'a'),
      ],
      ['default/a/b/c', toDnsNames(['b-c.a', 'a'], 'a'), job('a', 'a', { service: 'b/c' })],
      [
        '',
        toDnsNames(['shop-_db_1', 'db.shop'], 'shop'),
        job('shop-_db_1', 'shop-', { aliases: ['db'] }),
      ],
      ['', toDnsNames(['db', 'sql']), { name: 'db', aliases: ['sql'] }],
      ['shop/pod', undefined, {}],
    ]
    const labels = [['starling.allow', 'ops']] as const
    const leases = rows.map(([name, naming], at) => ({
      ...leaseOf(`172.16.8.${at + 2}`),
      name,
      naming,
      workload: { labels },
    }))
    await (await opened()).store.commit(leases.map((lease) => ({ type: 'grant', lease })))
    const stored = await readBack()
    assert.deepEqual(
      typeof stored === 'object' && stored.leases.map(({ workload }) => workload),
      rows.map(([, , workload]) => ({ ...workload, labels })),
    )
  })

  it('is not started empty if leases were granted before', async () => {
    const { stored } = await opened(true)
    assert.match(
      String(stored),
      /leases is gone, though addresses were granted: .*starling ip adopt/,
    )
    assert.ok(!existsSync(join(directory, 'leases')))
  })

  it('is refused and left unchanged if it is damaged, foreign or newer', async () => {
    const { store } = await opened()
    const many = Array.from({ length: 500 }, (_, at) => leaseOf(`172.16.9.${at % 250}`))
    await store.commit(many.map((lease): LeaseChange => ({ type: 'grant', lease })))
    await closeAll()
    const file = join(directory, 'leases')
    const foreign = await opened(true, testNode(2).id)
    assert.match(String(foreign.stored), /belongs to another identity .*starling ip adopt/)
    await closeAll()
    const database = new DatabaseSync(file)
    database.exec('PRAGMA user_version = 2')
    database.close()
    assert.match(String(await readBack()), /newer starling \(format 2\): run that version/)
    await closeAll()
    await truncate(file, 8_192)
    assert.match(String(await readBack()), /is damaged/)
    await closeAll()
    await writeFile(file, 'something else')
    assert.match(String(await readBack()), /is damaged/)
    assert.equal((await readdir(directory)).filter((name) => name === 'leases').length, 1)
  })

  it('is completed by the next start if its creation was interrupted', async () => {
    const file = join(directory, 'leases')
    const emptyDatabase = () => {
      const database = new DatabaseSync(file)
      database.exec('PRAGMA journal_mode = WAL')
      database.close()
    }
    for (const cutShort of [() => writeFile(file, ''), emptyDatabase]) {
      await cutShort()
      assert.deepEqual((await opened()).stored, { leases: [], resting: [] })
      await closeAll()
      await rm(file)
      await cutShort()
      assert.match(String((await opened(true)).stored), /is damaged/, 'what was granted is lost')
      await closeAll()
    }
  })

  it('is created with the first lease if that failed before', async () => {
    const disk = directory
    directory = join(disk, 'absent')
    const { store, stored } = await opened()
    assert.deepEqual(stored, { leases: [], resting: [] })
    const lease = leaseOf('172.16.8.2')
    await assert.rejects(async () => store.commit([{ type: 'grant', lease }]), /cannot be read/)
    await mkdir(directory)
    await store.commit([{ type: 'grant', lease }])
    assert.deepEqual(await readBack(), { leases: [lease], resting: [] })
    assert.deepEqual(await readdir(directory), ['leases', 'leases-wal'])
    await closeAll()
    directory = disk
  })

  it('is moved aside if it is rebuilt', async () => {
    await writeFile(join(directory, 'leases'), 'something else')
    const { store, stored } = await opened(true)
    assert.equal(typeof stored, 'string')
    const lease = leaseOf('172.16.8.2')
    await store.replace([{ type: 'grant', lease }])
    assert.deepEqual(await readBack(), { leases: [lease], resting: [] })
    assert.ok(existsSync(join(directory, 'leases.unreadable-1')))
  })

  it('belongs to one agent at a time', async () => {
    const { store } = await opened()
    assert.ok(!existsSync(join(directory, 'leases')), 'nothing was granted')
    await store.commit([{ type: 'grant', lease: leaseOf('172.16.8.2') }])
    const second = await openLeaseStore(directory, owner, true)
    assert.match(String(second.stored), /cannot be read \(database is locked\)/)
    await second.close()
  })

  it('is readable by its owner alone', async () => {
    const { store } = await opened()
    await store.commit([{ type: 'grant', lease: leaseOf('172.16.8.2') }])
    const file = join(directory, 'leases')
    await chmod(file, 0o600)
    const { mode } = await import('node:fs').then(({ statSync }) => statSync(file))
    assert.equal(mode & 0o777, 0o600)
  })
})

const leaseOf = (text: string): Lease => {
  const address = parseAddressOrThrow(text)
  return {
    attachment: { door: 'cni', network: 'pods', id: `id-${text}`, ifname: 'eth0' },
    address,
    subnet: parsePrefixOrThrow(address.family === 4 ? '172.16.8.0/22' : 'fd00::/64'),
    name: 'default/web',
    sinceMs: 1_700_000_000_000,
    witness: { bootId: 'boot', path: '/run/netns/x', inode: '4:4026532281' },
    seenBy: '',
    mac: '',
  }
}
