/** Compiles native/ for each platform with a compiler on this machine. */

import { spawnSync } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'

export interface Platform {
  /** Node's name for it, which is also the directory. */
  readonly name: `linux-${'x64' | 'arm64'}`
  /** The name in Debian and OCI. */
  readonly architecture: 'amd64' | 'arm64'
  /** The name in GCC and QEMU. */
  readonly processor: string
  readonly compiler: string
  readonly strip: string
  /** Debian's packages that bring the compiler. */
  readonly packages: readonly string[]
}

export const ownPlatform = `linux-${process.arch}` as Platform['name']

const names = {
  'linux-x64': { architecture: 'amd64', processor: 'x86_64' },
  'linux-arm64': { architecture: 'arm64', processor: 'aarch64' },
} as const

/** Uses this machine's own compiler, or Debian's cross compiler. */
export function platformNamed(name: Platform['name']): Platform {
  const { architecture, processor } = names[name]
  const triplet = `${processor}-linux-gnu`
  const tools =
    name === ownPlatform
      ? { compiler: 'cc', strip: 'strip', packages: ['gcc', 'libc6-dev'] }
      : {
          compiler: `${triplet}-gcc`,
          strip: `${triplet}-strip`,
          packages: [`gcc-${triplet.replace('_', '-')}`, `libc6-dev-${architecture}-cross`],
        }
  return { name, architecture, processor, ...tools }
}

export const platforms: readonly Platform[] = (['linux-x64', 'linux-arm64'] as const).map(
  platformNamed,
)

/** Each program with its sources. */
export const programs = {
  'starling-ipam': ['starling-ipam.c', 'announce.c', 'netavark.c', 'json.c', 'launcher.c'],
  'starling-holder': ['starling-holder.c'],
  'starling-monitor': ['starling-monitor.c'],
  'starling-relay': ['starling-relay.c', 'forwarding-hold.c'],
  'starling-supervisor': ['starling-supervisor.c'],
} as const

export const compilerFlags = [
  ...['-std=c11', '-O2', '-Wall', '-Wextra', '-Werror'],
  // Some distributions' compilers define the macro themselves.
  ...['-U_FORTIFY_SOURCE', '-D_FORTIFY_SOURCE=2'],
  ...['-fstack-protector-strong', '-fstack-clash-protection', '-Wl,-z,relro,-z,now'],
  // Static, so that nothing else is needed at run time.
  ...['-fPIE', '-static-pie'],
]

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
      const words = [...compilerFlags, '-s', '-o', join(directory, program), ...paths]
      const { status } = spawnSync(platform.compiler, words, { stdio: 'inherit' })
      if (status !== 0) throw new Error(`${platform.compiler} does not compile ${program}`)
    }
    made.push(platform)
  }
  return { made, lacking }
}
