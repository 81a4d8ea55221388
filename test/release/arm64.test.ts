/** Boots an emulated arm64 machine with Debian's kernel, and runs the release's package, image and tarball in it. */

import assert from 'node:assert/strict'
import { copyFile, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { unpackDebian } from '../../packaging/debian-root.ts'
import { run } from '../../simulations/lab/programs.ts'
import { runInArm64Vm } from '../../simulations/lab/virtual-machine.ts'
import { debPathFor, imageArchivePath, tarballPathFor } from './files.ts'

const packages = [
  ...['linux-image-arm64', 'kmod', 'busybox-static', 'coreutils', 'dash', 'mount'],
  ...['iproute2', 'libstdc++6', 'netbase', 'nftables'],
]

test('a container reaches another host through the tunnel on arm64', async (t) => {
  const root = await mkdtemp(join(tmpdir(), 'starling-arm64-'))
  t.after(() => rm(root, { recursive: true, force: true }))
  await unpackDebian({ suite: 'bookworm', architecture: 'arm64', packages }, root)
  const unpack = `
    mkdir -p proc sys run tarball image
    dpkg-deb --extract "$1" .
    tar --extract --file "$2" --directory tarball --strip-components 1
    skopeo copy --insecure-policy --override-arch arm64 "oci-archive:$3" dir:layers
    tar --extract --file "layers/$(ls -S layers | head -n 1)" --directory image`
  const files = [debPathFor('arm64'), tarballPathFor('arm64'), imageArchivePath]
  await run(['sh', '-ec', unpack, 'sh', ...files], { cwd: root })
  await copyFile(join(import.meta.dirname, 'arm64.sh'), join(root, 'test.sh'))

  const { exitCode, stdout } = await runInArm64Vm(root, ['sh', '/test.sh'], 25 * 60_000)
  assert.equal(exitCode, 0, stdout)
  assert.match(stdout, /3 packets transmitted, 3 packets received/)
  assert.match(stdout, /^172\.16\.\S+ .*dev starling-x/m)
  assert.match(stdout, /^table inet starling$/m)
})
