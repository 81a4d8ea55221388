/** Finds the tests that changed files can affect. */

import { existsSync } from 'node:fs'
import { join, matchesGlob } from 'node:path'
import { projectRoot } from '../project-root.ts'
import { listTestFiles, needsRoot } from '../tiers.ts'
import { Dependencies } from './dependencies.ts'
import type { ChangedFile } from './difference.ts'
import { testsByPath, testsOfEveryChange } from './table.ts'

export interface AffectedTests {
  readonly files: readonly string[]
  /** The paths that neither the table nor any test knows. Each of them selects everything. */
  readonly unknownPaths: readonly string[]
}

const allTests = listTestFiles(join(projectRoot, 'test'))
const testsByGlob = new Map<string, readonly string[]>()
let dependenciesByTest: ReadonlyMap<string, ReadonlySet<string>> | undefined

export function findAffectedTests(changes: readonly ChangedFile[]): AffectedTests {
  const selected = new Set(changes.length > 0 ? testsOfEveryChange.flatMap(testsMatching) : [])
  const unknownPaths: string[] = []
  for (const { path, isProseOnly } of changes) {
    const rows = rowsOf(path)
    const dependents = dependentsOf(path)
    for (const test of rows.flat().flatMap(testsMatching)) selected.add(test)
    for (const test of dependents) if (!(isProseOnly && needsRoot(test))) selected.add(test)
    // Imports say too little about the real-host tests of src/. Whatever imported a deleted file has changed too.
    const isKnownByImports = !path.startsWith('src/') && dependents.length > 0
    const isDeleted = !existsSync(join(projectRoot, path))
    if (rows.length === 0 && !isKnownByImports && !isDeleted) unknownPaths.push(path)
  }
  const files = allTests.filter((test) => unknownPaths.length > 0 || selected.has(test))
  return { files, unknownPaths }
}

/** `glob` is spelled as in the table. */
export function testsMatching(glob: string): readonly string[] {
  const tests =
    testsByGlob.get(glob) ?? allTests.filter((test) => matchesGlob(test, `test/${glob}.test.ts`))
  testsByGlob.set(glob, tests)
  return tests
}

function rowsOf(path: string): (readonly string[])[] {
  const rows = testsByPath.flatMap(([glob, tests]) => (matchesGlob(path, glob) ? [tests] : []))
  const feature = /^src\/features\/([^/]+)\//.exec(path)?.[1]
  if (!feature) return rows
  const folders = `features/{${feature},${feature}+*,*+${feature},*+${feature}+*}`
  return [...rows, [`${folders}/**/*`]]
}

function dependentsOf(path: string): string[] {
  dependenciesByTest ??= readDependencies()
  return allTests.filter((test) => dependenciesByTest?.get(test)?.has(path))
}

/** The lab starts the agent, so through it every real-host test would depend on all of src/. */
function readDependencies(): Map<string, ReadonlySet<string>> {
  const dependencies = new Dependencies(projectRoot)
  const isOutsideSources = (path: string): boolean => !path.startsWith('src/')
  return new Map(
    allTests.map((test) => [
      test,
      needsRoot(test) ? dependencies.of(test, isOutsideSources) : dependencies.of(test),
    ]),
  )
}
