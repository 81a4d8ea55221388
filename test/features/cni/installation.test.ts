/** Tests that others see either the whole installed plugin or the old one, never a half-written file. */

import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, before, beforeEach, describe, it } from 'node:test'
import { installPlugin } from '../../../src/features/cni/installation.ts'
import { findCniFiles, removeFiles } from '../../../src/features/cni/removal.ts'
import { ensureNativePluginBuilt } from './wire/plugins.ts'

let directory: string
let binary: string

before(ensureNativePluginBuilt)
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'starling-installation-'))
  binary = join(directory, 'starling-ipam')
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

describe('the installation of the plugin', () => {
  it('never leaves half a file, even if several run at a time', async () => {
    const former = 'an earlier version'
    writeFileSync(binary, former)
    const sizes = new Set<number>()
    let isDone = false
    const installed = Promise.all(
      Array.from({ length: 8 }, () => installPlugin(directory, undefined)),
    ).finally(() => {
      isDone = true
    })
    while (!isDone) {
      sizes.add(statSync(binary).size)
      await new Promise((resolve) => setImmediate(resolve))
    }
    assert.deepEqual(new Set(await installed), new Set([binary]))
    const whole = statSync(binary).size
    assert.deepEqual(
      [...sizes].filter((size) => size !== former.length && size !== whole),
      [],
    )
    assert.deepEqual(readdirSync(directory), ['starling-ipam'])
  })

  it('makes it executable whatever the umask, also if it was not before', async () => {
    const mask = process.umask(0o077)
    try {
      await installPlugin(directory, '/run/other/cni.sock')
    } finally {
      process.umask(mask)
    }
    assert.equal(statSync(binary).mode & 0o777, 0o755)
    assert.equal(readFileSync(`${binary}.socket`, 'utf8'), '/run/other/cni.sock\n')
    const { ino } = statSync(binary)
    await installPlugin(directory, undefined)
    assert.equal(statSync(binary).ino, ino, 'the same is not written again')
    assert.deepEqual(readdirSync(directory), ['starling-ipam'])
  })

  it("neither replaces nor removes the operator's script of the same name", async () => {
    const script = '#!/bin/sh\nSTARLING_CNI_SOCKET=/run/mine.sock exec /opt/mine\n'
    writeFileSync(binary, script)
    await assert.rejects(installPlugin(directory, undefined), /is a script of yours/)
    const { files, kept } = await findCniFiles({ binDir: directory, confDir: directory })
    assert.deepEqual([files, kept, readFileSync(binary, 'utf8')], [[], [binary], script])
  })

  it('removes nothing that others have put there', async () => {
    await installPlugin(directory, undefined)
    writeFileSync(join(directory, '.bridge'), '')
    const found = await findCniFiles({
      binDir: directory,
      confDir: join(directory, 'none'),
    })
    await removeFiles(found)
    assert.deepEqual(found.files, [binary])
    assert.deepEqual(readdirSync(directory), ['.bridge'])
  })
})
