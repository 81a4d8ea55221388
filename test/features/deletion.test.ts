/**
 * Deletes all features from a copy of the project: the rest must compile, and route. The rules in architecture.ts keep
 * the features apart, so that each can also be deleted alone.
 */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import {
  cpSync,
  globSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import ts from 'typescript'
import { projectRoot } from '../project-root.ts'

const copy = mkdtempSync(join(tmpdir(), 'starling-deletion-'))
after(() => rmSync(copy, { recursive: true }))

const whole = [
  'build.ts',
  'package.json',
  'tsconfig.json',
  'bench',
  'native',
  'packaging',
  'setup',
  'simulations',
  'src',
  'test',
]
for (const path of whole) cpSync(join(projectRoot, path), join(copy, path), { recursive: true })
symlinkSync(join(projectRoot, 'node_modules'), join(copy, 'node_modules'))

const features = readdirSync(join(projectRoot, 'src/features')).filter(
  (name) => !name.includes('.'),
)

test('without any feature, the rest compiles and the demo routes', async () => {
  assert.ok(features.length > 0)
  deleteFeatures()
  assert.deepEqual(typeErrors(), [])
  const env = {
    ...process.env,
    LAB_PROGRAM: join(copy, 'dist/starling.js'),
    NODE_COMPILE_CACHE: join(copy, 'cache'),
    LAB_NAME: 'starling-bare',
  }
  const run = (script: string) =>
    promisify(execFile)(process.execPath, [script], { cwd: copy, env })
  await run('build.ts')
  const { stdout } = await run('simulations/lab/demo.ts')
  assert.match(stdout, /starling ip allocate[\s\S]*All of it was seen/)
})

/** Deletes the features' folders, their tests, the benchmark that builds on those, and their lines in the lists. */
function deleteFeatures(): void {
  for (const folder of globSync('{src,test}/features/*/', { cwd: copy }))
    rmSync(join(copy, folder), { recursive: true })
  rmSync(join(copy, 'bench/stack.ts'))
  const benchmarks = join(copy, 'bench/benchmarks.ts')
  writeFileSync(benchmarks, readFileSync(benchmarks, 'utf8').replace(/^ {2}stack: .*\n/m, ''))
  const list = join(copy, 'src/features/features.ts')
  const names = features.map((folder) => folder.replaceAll('-', ''))
  const line = new RegExp(`^(import \\{ |  )(${names.join('|')})Feature\\b.*\\n`, 'gim')
  writeFileSync(list, readFileSync(list, 'utf8').replace(line, ''))
}

function typeErrors(): string[] {
  const { config } = ts.readConfigFile(join(copy, 'tsconfig.json'), ts.sys.readFile)
  const { options, fileNames } = ts.parseJsonConfigFileContent(config, ts.sys, copy)
  const host = ts.createCompilerHost(options)
  const program = ts.createProgram(fileNames, options, host)
  return fileNames
    .flatMap((file) => program.getSemanticDiagnostics(program.getSourceFile(file)))
    .map((error) => ts.formatDiagnostic(error, host))
}
