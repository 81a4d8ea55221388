/** Compiles native/ for each platform with a compiler on this machine. */

import { spawnSync } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'

/** The name that Node uses for the platform. It is also the directory. */
export interface Platform {
  readonly name: `linux-${'x64' | 'arm64'}`
  readonly compiler: string
}

/** This machine's own compiler and Debian's cross compilers. */
export const platforms: readonly Platform[] = (['x64', 'arm64'] as const).map((arch) => ({
  name: `linux-${arch}`,
  compiler: process.arch === arch ? 'cc' : `${arch === 'x64' ? 'x86_64' : 'aarch64'}-linux-gnu-gcc`,
}))

/** Each program with its sources. */
const programs = {
  'starling-ipam': ['starling-ipam.c', 'announce.c', 'netavark.c', 'json.c'],
  'starling-monitor': ['starling-monitor.c'],
} as const

/** Strict warnings, and static linking so that nothing else is needed at run time. */
const flags = ['-std=c11', '-O2', '-Wall', '-Wextra', '-Werror', '-static', '-s']

export interface Compiled {
  readonly made: readonly Platform[]
  /** Platforms without a compiler. */
  readonly lacking: readonly Platform[]
}

/** Writes PLATFORM/PROGRAM into `destination`. Throws if compilation fails. */
export async function compileNative(project: string, destination: string): Promise<Compiled> {
  const made: Platform[] = []
  const lacking: Platform[] = []
  for (const platform of platforms) {
    const isThere = spawnSync(platform.compiler, ['--version'], { stdio: 'ignore' }).status === 0
    if (!isThere) {
      lacking.push(platform)
      continue
    }
    const directory = join(destination, platform.name)
    await mkdir(directory, { recursive: true })
    for (const [program, sources] of Object.entries(programs)) {
      const paths = sources.map((source) => join(project, 'native', source))
      const words = [...flags, '-o', join(directory, program), ...paths]
      const { status } = spawnSync(platform.compiler, words, { stdio: 'inherit' })
      if (status !== 0) throw new Error(`${platform.compiler} does not compile ${program}`)
    }
    made.push(platform)
  }
  return { made, lacking }
}
