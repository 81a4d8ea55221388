/** Tests that a node gets the standard plugins that it lacks, and keeps its own. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { before, type TestContext, test } from 'node:test'
import { findCniFiles, removeFiles } from '../../../src/features/cni/removal.ts'
import { addMissingPlugins } from '../../../src/features/cni/standard-plugins.ts'
import { projectRoot } from '../../project-root.ts'
import { ensureNativePluginBuilt } from './wire/plugins.ts'

const launcher = join(projectRoot, `dist/native/linux-${process.arch}/starling-ipam`)
const all = ['bandwidth', 'bridge', 'loopback', 'portmap']

before(ensureNativePluginBuilt)

function node(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'starling-plugins-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const source = join(directory, 'image')
  const binDir = join(directory, 'bin')
  for (const each of [source, binDir]) mkdirSync(each)
  for (const name of [...all, 'ld.so']) writeFileSync(join(source, name), `the image's ${name}`)
  return {
    source,
    at: (name = '') => join(binDir, name),
    add: () => addMissingPlugins(binDir, { launcher, source }),
    remove: () => findCniFiles({ binDir, confDir: join(directory, 'net.d') }).then(removeFiles),
  }
}

test('a node that has all plugins gets nothing', async (t) => {
  const { at, add } = node(t)
  for (const name of all) writeFileSync(at(name), 'own')
  await add()
  assert.deepEqual(readdirSync(at()), all)
})

test("a node's own plugins stay, also a dangling link and one that came later", async (t) => {
  const { at, add, remove } = node(t)
  writeFileSync(at('loopback'), 'own')
  symlinkSync('/nowhere/cni', at('portmap'))
  await add()
  assert.deepEqual(readdirSync(at('starling-plugins')), ['bandwidth', 'bridge', 'ld.so'])
  writeFileSync(at('bridge'), 'later')
  await add()
  await remove()
  assert.deepEqual(readdirSync(at()), ['bridge', 'loopback', 'portmap'])
  assert.equal(readFileSync(at('loopback'), 'utf8'), 'own')
  assert.equal(readFileSync(at('bridge'), 'utf8'), 'later')
  assert.equal(readlinkSync(at('portmap')), '/nowhere/cni')
})

test("the operator's file in the folder of the added plugins stays", async (t) => {
  const { at, add, remove } = node(t)
  await add()
  writeFileSync(at('starling-plugins/notes'), 'mine')
  await remove()
  assert.deepEqual(readdirSync(at(), { recursive: true }), [
    'starling-plugins',
    'starling-plugins/notes',
  ])
})

test('an added plugin starts with the loader and libraries beside it', async (t) => {
  const { source, at, add } = node(t)
  writeFileSync(join(source, 'ld.so'), '#!/bin/sh\necho "$@" $CNI_COMMAND; cat\n')
  await add()
  const options = { env: { CNI_COMMAND: 'ADD' }, input: '{}', encoding: 'utf8' } as const
  const folder = at('starling-plugins')
  assert.equal(
    execFileSync(at('bridge'), options),
    `--library-path ${folder} ${folder}/bridge ADD\n{}`,
  )
})

test('a newer image replaces the plugins that an earlier one added', async (t) => {
  const { source, at, add } = node(t)
  await add()
  writeFileSync(join(source, 'bridge'), 'newer')
  await add()
  assert.equal(readFileSync(at('starling-plugins/bridge'), 'utf8'), 'newer')
})
