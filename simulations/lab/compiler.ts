/** Compiles C programs for benchmarks and simulations. */

import { execFileSync } from 'node:child_process'
import { mkdirSync, renameSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { lacking } from '../../setup/machine.ts'
import { requirePackages } from './programs.ts'

const cacheDirectory = new URL('../../node_modules/.cache/starling-programs', import.meta.url)
  .pathname

export const hasCCompiler = (): boolean => lacking(['gcc', 'libc6-dev']).length === 0

/**
 * Compiles the C sources if they have changed, and returns the path of the program. It is named after the first source.
 * Throws if compilation fails.
 */
export function compileCProgram(...urls: readonly URL[]): string {
  const sources = urls.map((url) => fileURLToPath(url))
  const program = join(cacheDirectory, basename(sources[0] ?? '', '.c'))
  if (sources.every((source) => modifiedAtMs(program) > modifiedAtMs(source))) return program
  requirePackages(['gcc', 'libc6-dev'])
  mkdirSync(cacheDirectory, { recursive: true })
  // Compile to a temporary name, so that a concurrent test never runs a half-written program.
  const temporaryPath = `${program}.${process.pid}`
  execFileSync('cc', [
    '-O2',
    '-o',
    temporaryPath,
    ...sources.filter((source) => source.endsWith('.c')),
  ])
  renameSync(temporaryPath, program)
  return program
}

const modifiedAtMs = (path: string): number =>
  statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
