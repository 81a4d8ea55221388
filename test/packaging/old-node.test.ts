/** Tests that an old Node gets one clear line from the bundle, even if it cannot parse the rest. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { transform } from 'esbuild'
import { bundleInMemory } from '../../packaging/bundle.ts'

const project = join(import.meta.dirname, '../..')
const program = join(project, 'dist/starling.js')

describe('starling on an older Node', () => {
  // `agent` runs only with --help: if the check were broken, it would start on this machine.
  for (const words of [[], ['--version'], ['status'], ['agent', '--help']]) {
    it(`answers "${['starling', ...words].join(' ')}" with one line and exit code 2`, async () => {
      const { exitCode, stdout, stderr } = await run(process.execPath, [
        ...['--import', pretending('20.20.2'), program],
        ...words,
      ])
      assert.match(
        stderr,
        /^starling needs Node 24 or later; this is v20\.20\.2 \(.*node\): install [^\n]*\n$/,
      )
      assert.equal(stdout, '')
      assert.equal(exitCode, 2)
    })
  }

  it('loads nothing before that, and contains no newer syntax', async () => {
    const { outputs } = await bundleInMemory(project)
    const kinds = outputs['dist/starling.js']?.imports.map(({ kind }) => kind)
    assert.deepEqual(kinds, ['dynamic-import', 'dynamic-import'])

    const code = await readFile(program, 'utf8')
    const imports = [...code.matchAll(/^import .*/gm)].map(([line]) => line)
    // Node has had this name since 12, and the scheme since 12.20.
    assert.deepEqual(imports, ["import { createRequire as bundleRequire } from 'node:module'"])
    const [plain, lowered] = await Promise.all(
      ['esnext', 'node12.20'].map((target) => transform(code, { target, format: 'esm' })),
    )
    assert.equal(lowered?.code, plain?.code, 'no syntax that Node 12 does not have')
  })

  it("exits with Node's 13 if the start stalls, which must not look like a success", async () => {
    const { exitCode } = await run(process.execPath, ['--import', stalling, program, '--version'])
    assert.equal(exitCode, 13)
  })

  it('starts on Node 24.0.0, the oldest supported', async () => {
    const { exitCode, stdout } = await run(process.execPath, [
      ...['--import', pretending('24.0.0'), program, '--version'],
    ])
    assert.equal(exitCode, 0)
    assert.match(stdout, /^\d+\.\d+\.\d+\n$/)
  })
})

/** Replaces start.ts by a module that waits for ever. */
const stalling = `data:text/javascript,${encodeURIComponent(`
  import { registerHooks } from 'node:module'
  const source = 'await new Promise(() => {})'
  registerHooks({
    load: (url, context, next) =>
      /\\/start-[^/]*$/.test(url) ? { format: 'module', source, shortCircuit: true } : next(url, context),
  })`)}`

/** Returns a module that changes Node's version number. */
function pretending(version: string): string {
  const code = `
    Object.defineProperty(process, 'version', { value: 'v${version}' })
    Object.defineProperty(process, 'versions', { value: { ...process.versions, node: '${version}' } })`
  return `data:text/javascript,${encodeURIComponent(code)}`
}

function run(
  node: string,
  words: readonly string[],
): Promise<{ exitCode: number; stdout: string; stderr: string }> {
  return new Promise((resolve) => {
    execFile(node, words, { timeout: 30_000 }, (error, stdout, stderr) => {
      const exitCode = typeof error?.code === 'number' ? error.code : error ? -1 : 0
      resolve({ exitCode, stdout, stderr })
    })
  })
}
