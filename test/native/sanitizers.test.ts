/** Runs the tests of the C programs again, on builds with AddressSanitizer and UBSan. */

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { run, runAllowingFailure } from '../../simulations/lab/programs.ts'
import { projectRoot } from '../project-root.ts'
import { buildDirectory, programNames, sanitizerFlags, sourcesOf } from './programs.ts'

const testFiles = [
  'test/features/cni/native/starling-ipam.test.ts',
  'test/features/cni/e2e/cni.test.ts',
  'test/features/cni/standard-plugins.test.ts',
  'test/features/podman/netavark.test.ts',
  'test/features/image/native/relay.test.ts',
  'test/features/image/native/forwarding-hold.test.ts',
  'test/features/image/native/supervisor.test.ts',
  'test/adapters/netlink/kernel-monitor.test.ts',
  'test/adapters/firewall/managed-nft-tables.test.ts',
]

const directory = mkdtempSync(join(tmpdir(), 'asan-'))
const at = (name: string): string => join(directory, name)
const reports = at('reports')

/**
 * The options are compiled in, because tests clear the environment. Reports go to files, because a test may expect a
 * failure. The programs leave their memory to the kernel, so leaks do not count.
 */
const optionsSource = `#include <sys/stat.h>
  const char *__asan_default_options(void) { return "detect_leaks=0:log_path=${reports}/report"; }
  const char *__ubsan_default_options(void) { return "print_stacktrace=1:log_path=${reports}/report"; }
  __attribute__((constructor)) static void note_start(void) { mkdir("${at('started')}", 0700); }`

before(async () => {
  mkdirSync(reports)
  writeFileSync(at('options.c'), optionsSource)
  for (const name of programNames) await compile(name, sourcesOf(name))
})
after(() => rmSync(directory, { recursive: true }))

test('a fault of either kind leaves a report', async () => {
  for (const [expression, report] of [
    ['__builtin_strdup(*words)[-count]', /heap-buffer-overflow/],
    ['count + __INT_MAX__', /signed integer overflow/],
  ] as const) {
    writeFileSync(at('faulty.c'), `int main(int count, char **words) { return ${expression}; }`)
    await compile('faulty', [at('faulty.c')])
    await runAllowingFailure([at('faulty')])
    assert.match(takeReports(), report)
  }
})

for (const file of testFiles)
  test(`${file} passes without a report`, async () => {
    rmSync(at('started'), { recursive: true, force: true })
    // The same file may be running beside this test, so its namespaces and files get their own directories.
    const script = `mount --bind "$1" "$2"; mkdir -p /run/netns; mount -t tmpfs none /run/netns; exec "$0" --test "$3"`
    const { exitCode, stdout, stderr } = await runAllowingFailure(
      [
        'unshare',
        '--mount',
        'sh',
        '-ec',
        script,
        process.execPath,
        directory,
        buildDirectory,
        file,
      ],
      { cwd: projectRoot, env: { NODE_TEST_CONTEXT: undefined, TMPDIR: directory } },
    )
    assert.equal(takeReports(), '')
    assert.equal(exitCode, 0, stdout + stderr)
    assert.ok(readdirSync(directory).includes('started'), 'the file has run one of these builds')
  })

async function compile(name: string, sources: readonly string[]): Promise<void> {
  // As a shared library, UBSan ignores `log_path`.
  const flags = [...sanitizerFlags, '-static-libasan', '-static-libubsan']
  await run(['cc', ...flags, '-o', at(name), at('options.c'), ...sources])
}

function takeReports(): string {
  const files = readdirSync(reports).map((name) => join(reports, name))
  const text = files.map((file) => readFileSync(file, 'utf8')).join('\n')
  for (const file of files) rmSync(file)
  return text
}
