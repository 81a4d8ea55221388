/** Checks that package.json names everything that runs, because audits and licence tools read nothing else. */

import assert from 'node:assert/strict'
import { isBuiltin } from 'node:module'
import { basename, dirname, join } from 'node:path'
import { before, describe, it } from 'node:test'
import type { Metafile } from 'esbuild'
import { bundleInMemory, foldersImported, foldersOf, outside } from '../../packaging/bundle.ts'
import { foldersNeeded, type Lock, lockOf } from '../../packaging/lock.ts'
import { manifestOf, shippedManifest } from '../../packaging/manifest.ts'

const project = join(import.meta.dirname, '../..')

describe('the dependencies in package.json', () => {
  let metafile: Metafile
  let declared: string[]
  let lock: Lock

  before(async () => {
    metafile = await bundleInMemory(project)
    declared = Object.keys((await manifestOf(project)).dependencies).sort()
    lock = await lockOf(project)
  })

  it('are exactly the packages that our sources import, and those outside the bundle', () => {
    const imported = foldersImported(metafile).map(nameOf)
    assert.ok(imported.includes('libp2p'), `${imported}`)
    assert.deepEqual(declared, [...imported, ...outside].sort())
  })

  it('include every package in the bundle, with their dependencies', () => {
    const needed = new Set(foldersNeeded(lock, declared))
    const folders = foldersOf(metafile)
    assert.ok(folders.length > declared.length, `${folders}`)
    assert.deepEqual(
      folders.filter((folder) => !needed.has(folder)),
      [],
    )
  })

  it('are no development dependencies in the lock file, and neither are their own', () => {
    const folders = [...foldersOf(metafile), ...foldersNeeded(lock, outside)]
    assert.deepEqual(
      folders.filter((folder) => lock.get(folder)?.dev !== undefined),
      [],
    )
  })

  it('can be installed on both processors, each with the same Node', () => {
    const bound = [...lock].filter(([, { cpu }]) => cpu !== undefined)
    assert.deepEqual(
      bound.filter(([, { optional }]) => !optional),
      [],
      'npm ci would fail',
    )
    const versionsFor = (arch: string) =>
      bound
        .filter(([folder]) => folder.includes(`linux-${arch}`))
        .map(([folder, { version }]) => `${folder.replace(arch, '')} ${version}`)
    assert.match(versionsFor('arm64').join('\n'), /node-linux- 24\./)
    assert.deepEqual(versionsFor('arm64'), versionsFor('x64'))
  })

  it('are reduced in the published package to those that the bundle still loads', async () => {
    const loaded = Object.values(metafile.outputs)
      .flatMap(({ imports }) => imports)
      .filter(({ path, external }) => external && !isBuiltin(path))
      .map(({ path }) => packageOf(path))
    const { dependencies, ...manifest } = await shippedManifest(project)
    assert.deepEqual(Object.keys(dependencies), [...new Set(loaded)])
    assert.deepEqual(
      Object.keys(manifest).filter((key) => /scripts|devDependencies/.test(key)),
      [],
    )
  })
})

/** Returns the package name of a folder in node_modules. */
function nameOf(folder: string): string {
  const scope = basename(dirname(folder))
  return scope.startsWith('@') ? `${scope}/${basename(folder)}` : basename(folder)
}

const packageOf = (path: string): string =>
  path
    .split('/')
    .slice(0, path.startsWith('@') ? 2 : 1)
    .join('/')
