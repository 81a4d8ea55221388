/** Tests that the fixed set and the slices together run every real-host test, and that CI runs them. */

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join, matchesGlob } from 'node:path'
import { describe, it } from 'node:test'
import { parse } from 'yaml'
import { estimateSeconds, inStartOrder, readDurations } from './durations.ts'
import { projectRoot } from './project-root.ts'
import { parseTestSelection, type TestSelection } from './selection.ts'
import { divideTests, mainCaseGlobs, sliceByLongFile, sliceNumbers, sliceOfHash } from './slices.ts'
import { listTestFiles } from './tiers.ts'

const all = listTestFiles(join(projectRoot, 'test'))
const read = (file: string): string => readFileSync(join(projectRoot, file), 'utf8')
const e2e = (name: string): string => `test/e2e/${name}.test.ts`
const solitary = 'test/simulations/chaos/e2e/new.test.ts'
/** With its other steps, the gate then takes about 20 of its 30 minutes. The rest is for slower machines. */
const realHostMinutesMax = 12.5

function select(args: string): TestSelection {
  const selection = parseTestSelection(args.split(' '))
  if (typeof selection === 'string') assert.fail(selection)
  return selection
}

describe('the fixed set', () => {
  it('has real-host tests for each of its main cases', () => {
    const { files } = select('--fixed')
    for (const [part, glob] of mainCaseGlobs)
      assert.ok(
        files.some((file) => matchesGlob(file, glob)),
        part,
      )
  })

  it('has every file that takes at most 10 s', () => {
    const durations = new Map([
      [e2e('short'), 10],
      [e2e('longer'), 11],
    ])
    const files = [...durations.keys(), e2e('untimed')]
    assert.deepEqual(divideTests(files, durations).fixed, [e2e('short')])
  })

  it('has a main case of each feature', () => {
    const features = globSync('*/', { cwd: join(projectRoot, 'src/features') })
    assert.ok(features.length > 0)
    assert.deepEqual(
      features.filter((feature) => !mainCaseGlobs.has(feature)),
      [],
    )
  })
})

describe('the slices', () => {
  it('hold, with the fixed set, each file of the system and runtimes tiers once', () => {
    const parts = ['--fixed', ...sliceNumbers.map((number) => `--slice ${number}`)]
    const tiers = [...select('--system').files, ...select('--runtimes').files].sort()
    assert.deepEqual(parts.flatMap((part) => select(part).files).sort(), tiers)
    assert.deepEqual(select('--fixed --slice all').files.toSorted(), tiers)
  })

  it('take in a new file that nobody has listed or timed', () => {
    const added = [e2e('new'), 'test/runtimes/new.test.ts']
    const { slices } = divideTests([...all, ...added], readDurations())
    const sliced = [...slices.values()].flat()
    assert.deepEqual(sliced.filter((file) => added.includes(file)).sort(), added)
  })

  it('move no file if another is added, or is timed', () => {
    const durations = readDurations()
    const { fixed, slices } = divideTests(all, durations)
    for (const seconds of [1, 30, 900]) {
      const added = divideTests([...all, e2e('new')], new Map(durations).set(e2e('new'), seconds))
      assert.deepEqual(
        [added.fixed, ...added.slices.values()].map((files) =>
          files.filter((file) => file !== e2e('new')),
        ),
        [fixed, ...slices.values()],
      )
    }
  })

  it('each fit into the gate, together with the fixed set', () => {
    const durations = readDurations()
    const { fixed, slices } = divideTests(all, durations)
    const minutes = [...slices].map(
      ([number, files]) => [number, estimateSeconds([...fixed, ...files], durations) / 60] as const,
    )
    assert.deepEqual(
      minutes.filter(([, each]) => each > realHostMinutesMax),
      [],
      `move a long file in test/slices.ts: ${minutes.map(([n, each]) => `${n}: ${each.toFixed(1)}`)}`,
    )
  })

  it('have all the long files that are listed for them', () => {
    const { slices } = divideTests(all, readDurations())
    for (const [file, number] of sliceByLongFile)
      assert.ok(slices.get(number)?.includes(file), file)
  })

  it('are each chosen by some commit', () => {
    const hashes = [
      '0000000f',
      '00000010',
      '00000020',
      '00000030',
      'f0000040',
      '00000050',
      '00000060',
      '00000070',
      '00000080',
      '00000090',
      '000000a0',
      '000000b0',
      '000000c0',
      '000000d0',
      '000000e0',
    ]
    assert.deepEqual(hashes.map(sliceOfHash), sliceNumbers)
  })
})

describe('a run', () => {
  it('says which parts it has, and how to run the others', () => {
    assert.deepEqual(
      select('--fixed --slice=2').summary.map((line) => line.replace(/\d+ files?$/, 'N files')),
      [
        'in this run: the fixed set, N files',
        'left to npm test -- --slice 1: N files',
        'in this run: slice 2 of 15, N files',
        ...[3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15].map(
          (number) => `left to npm test -- --slice ${number}: N files`,
        ),
      ],
    )
  })

  it('passes only unknown options on to Node', () => {
    const { nodeFlags, isListOnly } = select('--slice 1 --test-name-pattern=a --list --test-only')
    assert.deepEqual([nodeFlags, isListOnly], [['--test-name-pattern=a', '--test-only'], true])
  })

  for (const [args, message] of [
    [
      '--slice 16',
      "there is no slice '16': choose 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15 or all",
    ],
    [
      '--slice',
      '--slice needs a value: choose 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15 or all',
    ],
    ['--slice 1 2', '--fixed and --slice choose their own files: leave out paths and tiers'],
    ['--fixed --long', '--fixed and --slice choose their own files: leave out paths and tiers'],
    ...['--changed a b', '--changed --long', '--changed --fixed'].map(
      (each) =>
        [
          each,
          '--changed chooses its own files: give it at most one commit, and no tier or slice',
        ] as const,
    ),
    ['test/nowhere', 'no tests in test/nowhere'],
  ] as const) {
    it(`refuses ${args}`, () => assert.equal(parseTestSelection(args.split(' ')), message))
  }

  it('starts slow and untimed files first, and those that run alone last', () => {
    const durations = new Map([
      [solitary, 500],
      [e2e('short'), 30],
      [e2e('cluster'), 20],
      [e2e('slow'), 200],
    ])
    assert.deepEqual(inStartOrder([...durations.keys(), e2e('new')], durations), [
      ...['slow', 'new', 'cluster', 'short'].map(e2e),
      solitary,
    ])
  })
})

describe('CI', () => {
  const everyRun = [
    'npm run lint && npm run typecheck && npm run test:long',
    "npm run test:bare -- 'npm ci && npm test'",
  ]

  it("runs the static checks, the long tier and README's command in the gate", () => {
    assert.match(read('README.md'), /^ {4}npm ci && npm test /m)
    for (const command of everyRun) assert.ok(read('.ci/run').includes(`\n${command}`), command)
  })

  it('runs every part on each push', () => {
    const parts: { command: string }[] = parse(read('.github/workflows/checks.yml')).jobs.amd64
      .strategy.matrix.include
    assert.deepEqual(
      parts.map(({ command }) => command.replace('npm run setup && ', '')),
      [
        ...everyRun,
        'npm test -- --fixed',
        ...sliceNumbers.map((number) => `npm test -- --slice ${number}`),
      ],
    )
  })

  it('runs the release tier each night, and all tiers before it publishes', () => {
    const jobsOf = (name: string) => parse(read(`.github/workflows/${name}.yml`)).jobs
    const tier = './.github/workflows/release-tier.yml'
    assert.match(read(tier), /run: npm run test:release$/m)
    assert.equal(jobsOf('nightly')['release-tier'].uses, tier)
    const release = jobsOf('release')
    assert.deepEqual(
      release.publish.needs.map((job: string) => release[job].uses),
      ['./.github/workflows/checks.yml', tier],
    )
  })
})
