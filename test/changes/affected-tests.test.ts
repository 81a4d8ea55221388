/** Tests what `npm test -- --changed` selects, and keeps its table complete. */

import assert from 'node:assert/strict'
import { matchesGlob } from 'node:path'
import { describe, it } from 'node:test'
import { estimateSeconds, readDurations } from '../durations.ts'
import { projectRoot } from '../project-root.ts'
import { needsRoot } from '../tiers.ts'
import { findAffectedTests, testsMatching } from './affected-tests.ts'
import { git } from './difference.ts'
import { testsByPath, testsOfEveryChange } from './table.ts'

const tracked = git(projectRoot, 'ls-files', '-z')?.split('\0').filter(Boolean) ?? assert.fail()
const allTests = testsMatching('**/*')

const affectedBy = (paths: readonly string[], isProseOnly = false) =>
  findAffectedTests(paths.map((path) => ({ path, isProseOnly })))

describe('the table', () => {
  it('knows every path that no test imports or names', () => {
    assert.deepEqual(affectedBy(tracked).unknownPaths, [], 'add these to test/changes/table.ts')
  })

  it('has no pattern that matches nothing', () => {
    for (const [glob] of testsByPath)
      assert.ok(
        tracked.some((path) => matchesGlob(path, glob)),
        glob,
      )
    for (const glob of [...testsOfEveryChange, ...testsByPath.flatMap(([, tests]) => tests)])
      assert.notDeepEqual(testsMatching(glob), [], glob)
  })

  it('leads from the product to every real-host test that is about the product', () => {
    const product = tracked.filter((path) => /^(src|native|deploy)\//.test(path))
    const ofTools = [
      '{bench,e2e/memory-directory,e2e/package,packaging/git,setup/**/*}',
      'simulations/chaos/{earlier-version,programs,release/*}',
    ].flatMap(testsMatching)
    const reached = new Set([...affectedBy(product).files, ...ofTools])
    assert.deepEqual(
      allTests.filter((test) => needsRoot(test) && !reached.has(test)),
      [],
      'name these in test/changes/table.ts',
    )
  })
})

const inSources = (path: string): string => `src/${path}.ts`

describe('a change', () => {
  for (const [what, path, selected, spared] of [
    ['an indirect import', inSources('core/ip/address'), 'core/claims/subnets', 'parallel-jobs'],
    ['a command', inSources('cli/top'), 'cli/help', 'core/ip/prefix'],
    [
      "a worker's script",
      inSources('adapters/store/lease-worker'),
      'adapters/store/lease-store',
      'e2e/nat',
    ],
    ['a feature', inSources('features/page/server'), 'features/page+services/e2e/page', 'e2e/nat'],
    [
      'a feature of the long boots',
      inSources('features/names/listener'),
      'features/*/release/kernel-parts',
      'features/policy/e2e/pods',
    ],
    ['the firewall', inSources('adapters/firewall/survey'), '**/allow-from', 'e2e/nat'],
    ["a test's helper", 'test/e2e/backups.ts', 'e2e/restore', 'e2e/nat'],
    ['a header of the lab', 'simulations/lab/echo.h', 'e2e/tunnel', 'core/ip/prefix'],
    ["README's commands", 'README.md', 'runtimes/up', 'deploy/tarball'],
    ["a guide's commands", 'docs/guides/outside-access.md', '**/allow-from', 'e2e/nat'],
    [
      "a real-host test's own import",
      inSources('adapters/netlink/kernel-monitor'),
      'adapters/firewall/managed-nft-tables',
      'e2e/nat',
    ],
  ] as const) {
    it(`of ${what} selects ${selected}, but not ${spared}`, () => {
      const { files } = affectedBy([path])
      const isSelected = (glob: string) => testsMatching(glob).map((test) => files.includes(test))
      assert.deepEqual([isSelected(selected), isSelected(spared)], [[true], [false]])
    })
  }

  it('of a path that nobody knows selects everything, and names the path', () => {
    // Not one literal, or this test would depend on the path, and so know it.
    const path = ['node_modules', 'yaml', 'LICENSE'].join('/')
    assert.deepEqual(affectedBy([path]), { files: allTests, unknownPaths: [path] })
  })

  it('that deletes a file selects no more than the tests of every change', () => {
    const ofEveryChange = testsOfEveryChange.flatMap(testsMatching).sort()
    assert.deepEqual(affectedBy(['test/e2e/gone.ts']), { files: ofEveryChange, unknownPaths: [] })
  })

  it('of the lock file selects everything', () => {
    assert.deepEqual(affectedBy(['package-lock.json']).files, allTests)
  })

  it('of nothing selects nothing', () => assert.deepEqual(affectedBy([]).files, []))

  it("of all pages' prose takes under two minutes", () => {
    const pages = tracked.filter((path) => path.endsWith('.md'))
    const { files } = affectedBy(pages, true)
    assert.ok(files.includes(testsMatching('e2e/manual')[0] ?? ''))
    assert.ok(estimateSeconds(files, readDurations()) < 120)
  })
})
