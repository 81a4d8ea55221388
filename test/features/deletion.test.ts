/** Deletes features from a copy of the project: the rest must compile, and the base alone must route. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import {
  cpSync,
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
import { allowedFeatureImports } from '../architecture.ts'
import { projectRoot } from '../tiers.ts'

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

const folders = ['src/features', 'test/features']
const list = 'src/features/features.ts'
const features = readdirSync(join(projectRoot, 'src/features')).filter(
  (name) => !name.includes('.'),
)
const parsed = new Map<string, ts.SourceFile | undefined>()

// The last test compiles all other files, which import no feature.
for (const feature of features) {
  const users = Object.keys(allowedFeatureImports).filter((user) =>
    allowedFeatureImports[user]?.includes(feature),
  )
  test(`the other features compile without ${[feature, ...users].join(' and ')}`, () => {
    keepAllBut([feature, ...users])
    assert.deepEqual(errorsIn(folders), [])
  })
}

test('without any feature, the rest compiles and the demo routes', async () => {
  assert.ok(features.length > 0)
  keepAllBut(features)
  assert.deepEqual(errorsIn(['']), [])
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

/** Deletes the folders, the tests and the lines in the list. */
function keepAllBut(deleted: readonly string[]): void {
  for (const folder of folders) {
    cpSync(join(projectRoot, folder), join(copy, folder), { recursive: true })
    // `docker+names` tests two features together.
    for (const name of readdirSync(join(copy, folder)))
      if (name.split('+').some((part) => deleted.includes(part)))
        rmSync(join(copy, folder, name), { recursive: true })
  }
  const line = new RegExp(`^(import \\{ |  )(${deleted.join('|')})Feature\\b.*\\n`, 'gm')
  writeFileSync(join(copy, list), readFileSync(join(projectRoot, list), 'utf8').replace(line, ''))
}

function errorsIn(paths: readonly string[]): string[] {
  const { config } = ts.readConfigFile(join(copy, 'tsconfig.json'), ts.sys.readFile)
  const { options, fileNames } = ts.parseJsonConfigFileContent(config, ts.sys, copy)
  const roots = fileNames.filter((file) => paths.some((path) => file.startsWith(join(copy, path))))
  const host = ts.createCompilerHost(options)
  const { getSourceFile } = host
  parsed.delete(join(copy, list))
  host.getSourceFile = (file, ...rest) => {
    if (!parsed.has(file)) parsed.set(file, getSourceFile(file, ...rest))
    return parsed.get(file)
  }
  const program = ts.createProgram(roots, options, host)
  return roots
    .flatMap((file) => program.getSemanticDiagnostics(program.getSourceFile(file)))
    .map((error) => ts.formatDiagnostic(error, host))
}
