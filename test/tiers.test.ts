/** Tests that every test file runs in one tier, and that none fails, hangs or skips unnoticed. */

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { runTestFile, type TestFileResult } from './file-run.ts'
import { projectRoot } from './project-root.ts'
import {
  cpuIntensiveTestGlobs,
  listTestFiles,
  longTierTestGlobs,
  selectTests,
  solitaryTestGlobs,
  systemTestGlobsByGroup,
  tierNames,
  tierOf,
} from './tiers.ts'

const tests = join(projectRoot, 'test')
const read = (file: string): string => readFileSync(join(projectRoot, file), 'utf8')

describe('the tiers', () => {
  it('together hold each file once', () => {
    assert.deepEqual(
      tierNames.flatMap((tier) => selectTests(tests, tier)).sort(),
      listTestFiles(tests),
    )
  })

  it('take in new files', () => {
    assert.equal(tierOf('test/new/new.test.ts'), 'quick')
    assert.equal(tierOf('test/e2e/new/new.test.ts'), 'system')
  })

  it('have no pattern that matches nothing', () => {
    for (const glob of [
      ...systemTestGlobsByGroup.values(),
      longTierTestGlobs,
      solitaryTestGlobs,
      cpuIntensiveTestGlobs,
    ].flat()) {
      assert.notDeepEqual(listTestFiles(join(projectRoot, glob)), [], glob)
    }
  })

  it('leave namespaces and browsers to the system tier', () => {
    const needsSystem = /from '.*\/(in-namespace|lab|iproute|dockerd|browser)\.ts'/
    const misplaced = [...selectTests(tests, 'quick'), ...selectTests(tests, 'long')].filter(
      (file) => needsSystem.test(read(file)),
    )
    assert.deepEqual(misplaced, [], 'add these to test/tiers.ts')
  })

  it("have no two files whose labs would remove each other's namespaces", () => {
    const labs = listTestFiles(tests).flatMap((file) =>
      [...read(file).matchAll(/(?:withLab|withPair)\(\s*'([\w-]+)'/g)].map(([, name]) => ({
        file,
        prefix: `${name}-`,
      })),
    )
    const clashing = labs.filter((lab) =>
      labs.some((other) => other.file !== lab.file && other.prefix.startsWith(lab.prefix)),
    )
    assert.deepEqual(clashing, [])
  })

  it('let either command run a single file of the other', () => {
    assert.deepEqual(selectTests(join(tests, 'bench.test.ts'), 'quick'), ['test/bench.test.ts'])
    assert.deepEqual(selectTests(import.meta.filename, 'system'), ['test/tiers.test.ts'])
  })
})

describe('a test file', () => {
  const directory = mkdtempSync(join(tmpdir(), 'starling-tiers-'))
  after(() => rmSync(directory, { recursive: true }))

  function run(source: string, limitMs = 120_000): Promise<TestFileResult> {
    const file = join(directory, 'one.test.mjs')
    writeFileSync(file, `import { test } from 'node:test'\n${source}`)
    return runTestFile(file, limitMs)
  }

  for (const [ci, expected] of [
    ['', undefined],
    ['true', 'skipped a test, which CI=true forbids'],
  ] as const) {
    it(`with CI=${ci} ${expected ? 'fails' : 'passes'} if it skips a test, and reports why`, async (t) => {
      t.mock.property(process, 'env', { ...process.env, CI: ci })
      for (const skipping of [
        `test('two', (t) => t.skip('no history'))`,
        `test('two', { todo: 'no history' }, () => { throw new Error('broken') })`,
      ]) {
        const { failure, passed, skipped } = await run(`test('one', () => {}); ${skipping}`)
        assert.deepEqual([failure, passed], [expected, 1])
        assert.match(skipped[0] ?? '', /^two .* # no history$/)
      }
    })
  }

  it('fails if a test does', async () => {
    const { failure, report } = await run(`test('one', () => { throw new Error('broken') })`)
    assert.equal(failure, 'failed')
    assert.match(report, /✖ failing tests:.*broken/s)
  })

  for (const [how, source] of [
    ['stays open after its last test', `test('one', () => { setInterval(() => {}, 100) })`],
    ['spins and ignores signals', `process.on('SIGTERM', () => {}); for (;;);`],
  ] as const) {
    it(`fails at its time limit if it ${how}`, async () => {
      assert.equal((await run(source, 1_000)).failure, 'did not end within 1 s')
    })
  }
})
