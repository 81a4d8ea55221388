/** Tests that a download is repeated if the mirror fails, with the real mmdebstrap behind a script that fails once. */

import assert from 'node:assert/strict'
import { existsSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { test } from 'node:test'
import { unpackDebian } from '../../packaging/debian-root.ts'
import { retryDownload } from '../../setup/download.ts'

test('packages are unpacked after a first attempt has left half a system', async (t) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'starling-download-'))
  const root = join(directory.path, 'root')
  const failOnce = `#!/bin/sh
    [ -e "$0.tried" ] && exec /usr/bin/mmdebstrap "$@"
    mkdir -p '${root}/half' "$0.tried"; echo 'apt-get update failed' >&2; exit 25`
  writeFileSync(join(directory.path, 'mmdebstrap'), failOnce, { mode: 0o755 })
  const PATH = [directory.path, process.env.PATH].join(delimiter)
  t.mock.property(process, 'env', { ...process.env, PATH })
  const printed = t.mock.method(console, 'error', () => undefined)
  await unpackDebian({ suite: 'bookworm', packages: ['busybox-static'] }, root)
  assert.match(printed.mock.calls[0]?.arguments[0], /trying again: .*apt-get update failed/s)
  assert.deepEqual(
    ['half', 'bin/busybox'].map((path) => existsSync(join(root, path))),
    [false, true],
  )
})

test('the third failure is final', async (t) => {
  t.mock.method(console, 'error', () => undefined)
  let attempts = 0
  const fail = () => Promise.reject(new Error(`attempt ${++attempts}`))
  await assert.rejects(retryDownload('nothing', fail), /attempt 3/)
})
