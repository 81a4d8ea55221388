/**
 * Runs some benchmarks of each kind, and checks that they measure something. It does not judge speed. The others start
 * many agents or containers, but run no code that other tests do not run.
 */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { describe, it } from 'node:test'
import type { Report } from '../bench/benchmark.ts'
import { countForwarded, families } from '../bench/docker-stand-in.ts'
import { addHosts, addLans } from '../bench/fast-path-hosts.ts'
import { buildOverlay } from '../bench/overlay.ts'
import { packetTimesUs, paths } from '../bench/packets.ts'
import { latestReleaseCommit } from '../simulations/chaos/earlier-version.ts'
import { withLab } from './e2e/lab.ts'

const script = new URL('../bench/run.ts', import.meta.url).pathname

interface Output {
  readonly machine: { readonly cores: number; readonly node: string; readonly load: number }
  readonly benchmarks: Readonly<Record<string, Report>>
}

/** How many figures each benchmark reports with --quick. */
const figureCounts: ReadonlyMap<string, number> = new Map([
  ['broken-path', 1],
  ['fib-writer', 8],
  ['repair', 1],
  ['core', 3],
  ['allocate', 8],
  ['busy', 4],
  ['join', 7],
  ['scale', 14],
  ['crowd', 4],
  ['overlaps', 10],
  ['labels', 6],
])

/** The figures that count what should not happen. Only these may be zero. */
const faultCounters: ReadonlySet<string> = new Set([
  'writes per reconcile',
  'peer-disconnected',
  'claim-lost',
  'path-silent',
  'node-down',
  'routes lost',
  'routes to living hosts lost',
])

const isAboveZero = (value: number): boolean => Number.isFinite(value) && value > 0

// Speed does not matter here and each benchmark mostly waits, so two run at a time.
describe('npm run bench', { concurrency: 2 }, () => {
  for (const [name, figureCount] of figureCounts) {
    it(`measures ${name}, and prints the result as JSON`, async () => {
      const { exitCode, stdout, stderr } = await bench('--quick', '--json', name)
      assert.equal(exitCode, 0, stderr)
      const { machine, benchmarks } = JSON.parse(stdout) as Output
      assert.equal(machine.node, process.versions.node)
      assert.ok(machine.cores > 0)
      assert.deepEqual(Object.keys(benchmarks), [name])
      const report = benchmarks[name]
      assert.ok(report)
      assert.equal(report.figures.length, figureCount, report.notes.join('\n'))
      for (const { what, unit, median, samples, against, goal } of report.figures) {
        assert.ok(what.length > 0)
        assert.match(unit, /^(ms|MB|%|count|\/s)$/)
        const isNoFault = median === 0 && faultCounters.has(what.trim())
        assert.ok(isAboveZero(median) || isNoFault, `${what} is ${median}`)
        assert.ok(samples > 0, `${what} was measured`)
        if (against) {
          assert.ok(isAboveZero(against.median), `${against.what} is ${against.median}`)
          assert.ok(isAboveZero(against.ratio), `${what} has the ratio ${against.ratio}`)
        }
        if (goal) assert.equal(typeof goal.met, 'boolean')
      }
    })
  }

  // The whole of `fast-path` takes minutes on a kernel without flowtables.
  it("times each load on the copy of Swarm's overlay, which the hosts do not forward", () =>
    withLab('overlay-copy', async (lab) => {
      await addLans(lab)
      const hosts = await addHosts(lab)
      const containers = await buildOverlay(hosts)
      for (const family of families) {
        const from = containers.first[family]
        const ways = paths.map(({ to }) => ({ from, to: containers[to][family] }))
        for (const load of ['burst', 'udp', 'tcp'] as const) {
          const timesUs = await packetTimesUs(load, ways, { rounds: 1, turns: 3 })
          assert.deepEqual(timesUs.flat().map(isAboveZero), [true, true], `${load}, IPv${family}`)
        }
        assert.equal(await countForwarded(hosts.first.namespace, family), 0)
      }
    }))

  it('prints a table for people', async () => {
    const { exitCode, stdout, stderr } = await bench('--quick', 'core')
    assert.equal(exitCode, 0, stderr)
    assert.match(stdout, /^[0-9]+ cores .*, Linux .*, Node .*, load /)
    assert.match(stdout, /median +p99 +n +other +ratio +goal\n\ncore\n {2}merge/)
  })

  it('sets an earlier version beside this one', async (t) => {
    const words = ['--quick', '--json', '--against', latestReleaseCommit, '--turns', '1', 'repair']
    const { exitCode, stdout, stderr } = await bench(...words)
    if (stderr.includes('no such commit'))
      return t.skip('the released version is not in the history of this clone')
    assert.equal(exitCode, 0, stderr)
    const [{ median, against } = {}] =
      (JSON.parse(stdout) as Output).benchmarks.repair?.figures ?? []
    assert.ok(median && against)
    assert.equal(against.what, latestReleaseCommit)
    assert.equal(against.ratio, against.median / median)
  })

  it('refuses an unknown commit, and a benchmark that earlier versions cannot run', async () => {
    for (const [name, line] of [
      ['repair', /^--against nonsense: this clone has no such commit/],
      ['core', /^core cannot run --against another version/],
    ] as const) {
      const { exitCode, stderr } = await bench('--against', 'nonsense', name)
      assert.equal(exitCode, 2)
      assert.match(stderr, line)
    }
  })

  it('lists the benchmarks if it is asked for an unknown one', async () => {
    const { exitCode, stderr } = await bench('nonsense')
    assert.equal(exitCode, 2)
    assert.match(stderr, /no benchmark nonsense: there are fib-writer, announce,/)
  })
})

function bench(...words: string[]): Promise<{ exitCode: number; stdout: string; stderr: string }> {
  const child = spawn(process.execPath, [script, ...words], { stdio: ['ignore', 'pipe', 'pipe'] })
  const text = { stdout: '', stderr: '' }
  for (const stream of ['stdout', 'stderr'] as const) {
    child[stream].setEncoding('utf8').on('data', (part: string) => {
      text[stream] += part
    })
  }
  return new Promise((resolve, reject) => {
    child.on('error', reject)
    child.on('close', (code) => resolve({ exitCode: code ?? -1, ...text }))
  })
}
