/** Tests that the agent looks for podman's database where podman 5 and podman 6 put it. */

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { findStorageDirectories } from '../../../src/features/cni/podman-storage.ts'
import { directoryWithUnreadable } from '../../unreadable-files.ts'

const usual = '/var/lib/containers/storage'
const vendor = 'usr/share/containers/storage'
const admin = 'etc/containers/storage'

/** Each file sets `graphroot` to its value, or sets nothing if that is empty. */
const cases: readonly [name: string, files: Record<string, string>, expected: string[]][] = [
  ['without files, it is the default', {}, [usual]],
  ["the vendor's file counts", { [`${vendor}.conf`]: '/a' }, ['/a']],
  [
    "the administrator's file hides the vendor's",
    { [`${vendor}.conf`]: '/a', [`${admin}.conf`]: '' },
    [usual],
  ],
  [
    'a drop-in moves it only for podman 6',
    { [`${admin}.conf`]: '/a', [`${vendor}.conf.d/1.conf`]: '/b' },
    ['/b', '/a'],
  ],
  [
    'the last name wins, in whichever directory',
    {
      [`${vendor}.rootful.conf.d/2.conf`]: '/a',
      [`${admin}.conf.d/1.conf`]: '/b',
      [`${admin}.conf.d/3.conf`]: '',
    },
    ['/a', usual],
  ],
  [
    'a drop-in hides one of the same name',
    { [`${vendor}.conf.d/1.conf`]: '/a', [`${admin}.conf.d/1.conf`]: '' },
    [usual],
  ],
  [
    'backups and drop-ins for other users do not count',
    { [`${admin}.conf.d/1.conf.old`]: '/a', [`${admin}.rootless.conf.d/1.conf`]: '/b' },
    [usual],
  ],
]

for (const [name, files, expected] of cases)
  test(`podman's storage directory: ${name}`, async () => {
    using root = mkdtempDisposableSync(join(tmpdir(), 'starling-storage-'))
    for (const [file, value] of Object.entries(files)) {
      const path = join(root.path, file)
      mkdirSync(dirname(path), { recursive: true })
      writeFileSync(path, `[storage]\n${value ? '' : '# '}graphroot = "${value}"\n`)
    }
    assert.deepEqual(await findStorageDirectories('graphroot', root.path), expected)
  })

test('a file that cannot be read may name another directory', async (t) => {
  const root = directoryWithUnreadable(t, 'etc/containers/storage.conf')
  await assert.rejects(findStorageDirectories('graphroot', root), { code: 'ELOOP' })
})
