/**
 * Builds a minimal Debian root directory from the packages installed on this machine: the essential ones, and others on
 * request.
 */

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { cp, mkdir, readdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { LabProgramResult } from '../../simulations/lab/programs.ts'

const run = promisify(execFile)

/** The environment of a root login. */
export const rootLoginEnvironment = {
  PATH: '/usr/sbin:/usr/bin:/sbin:/bin',
  HOME: '/root',
  DEBIAN_FRONTEND: 'noninteractive',
}

interface InstalledPackage {
  readonly name: string
  readonly essential: boolean
  /** The dependencies, as groups of alternatives. One package from each group is required. */
  readonly depends: readonly (readonly string[])[]
  readonly provides: readonly string[]
}

const dpkgInfoDirectory = '/var/lib/dpkg/info'
const mergedUsrDirectories = ['bin', 'sbin', 'lib', 'lib64']
/** Paths that are not copied, because no program under test reads them. */
const skippedPaths = /^\/usr\/share\/(doc|man|info|locale|zoneinfo)\//

export class MinimalDebianRootfs {
  readonly root: string
  readonly #packages = new Set<string>()

  private constructor(root: string) {
    this.root = root
  }

  static async make(root: string, packages: readonly string[] = []): Promise<MinimalDebianRootfs> {
    for (const name of mergedUsrDirectories) {
      await mkdir(join(root, 'usr', name), { recursive: true })
      await symlink(`usr/${name}`, join(root, name))
    }
    const machine = new MinimalDebianRootfs(root)
    await machine.addPackages(packages)
    for (const name of ['passwd', 'group']) {
      const template = join(root, `usr/share/base-passwd/${name}.master`)
      await cp(template, join(root, 'etc', name))
    }
    for (const folder of ['proc', 'sys', 'dev', 'run', 'tmp', 'mnt'])
      await mkdir(join(root, folder), { recursive: true })
    return machine
  }

  /**
   * Copies the complete root filesystem of another release. Do not call `addPackages` on the result, which would mix in
   * this machine's packages.
   */
  static async copy(root: string, original: string): Promise<MinimalDebianRootfs> {
    await mkdir(root, { recursive: true })
    await run('cp', ['--archive', '--no-target-directory', original, root])
    await mkdir(join(root, 'mnt'), { recursive: true })
    return new MinimalDebianRootfs(root)
  }

  /** Adds packages and all their dependencies. */
  async addPackages(packages: readonly string[]): Promise<void> {
    const known = await listInstalledPackages()
    const wanted = resolveDependencies(known, packages).filter((name) => !this.#packages.has(name))
    for (const name of wanted) this.#packages.add(name)
    await this.#copyFiles(wanted)
    const { stdout } = await run('dpkg-query', ['--status', ...this.#packages])
    await writeFile(join(this.root, 'var/lib/dpkg/status'), stdout)
    await run('chroot', [this.root, 'ldconfig'])
  }

  /** Wraps a command so that it runs in the chroot, and in the network namespace `namespace` if given. */
  wrapCommand(argv: readonly string[], namespace?: string): [string, ...string[]] {
    const script = `mount -t proc proc ${this.root}/proc && mount --rbind /dev ${this.root}/dev && exec chroot ${this.root} "$@"`
    const inside = ['unshare', '--mount', 'sh', '-c', script, 'sh', ...argv] as const
    if (namespace === undefined) return [...inside]
    return ['nsenter', `--net=/run/netns/${namespace}`, ...inside]
  }

  /** Runs a command in the chroot. Resolves even if the command fails. */
  run(...argv: readonly string[]): Promise<LabProgramResult> {
    return runAndCapture(this.wrapCommand(argv))
  }

  /** All files, except dpkg's own records. */
  async files(): Promise<string[]> {
    const entries = await readdir(this.root, { recursive: true, withFileTypes: true })
    return entries
      .map((entry) => join(entry.parentPath, entry.name).slice(this.root.length))
      .filter((path) => !/^\/var\/(lib\/dpkg|log)\//.test(path))
      .sort()
  }

  async #copyFiles(packages: readonly string[]): Promise<void> {
    const names = await readdir(dpkgInfoDirectory)
    const ofPackage = Map.groupBy(names, (name) => name.replace(/(:[a-z0-9]+)?\.[a-z0-9]+$/, ''))
    // Copy each package's metadata from /var/lib/dpkg/info. Include the `format` file, which tells dpkg that the file
    // names in that directory contain the architecture.
    const metadataFiles = ['format', ...packages.flatMap((name) => ofPackage.get(name) ?? [])]
    const lists = metadataFiles.filter((name) => name.endsWith('.list'))
    const texts = await Promise.all(
      lists.map((name) => readFile(join(dpkgInfoDirectory, name), 'utf8')),
    )
    const paths = texts
      .flatMap((text) => text.split('\n'))
      .filter((path) => path !== '' && !skippedPaths.test(path) && existsSync(path))
      .map((path) => path.replace(/^\/(bin|sbin|lib|lib64)(?=\/)/, '/usr/$1').slice(1))
      .filter((path) => !mergedUsrDirectories.includes(path))
    const list = [
      ...new Set(paths),
      ...metadataFiles.map((name) => join(dpkgInfoDirectory, name).slice(1)),
    ]
    const archive = spawn('tar', ['-C', '/', '--no-recursion', '-cf', '-', '-T', '-'], {
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    const unpack = spawn('tar', ['-C', this.root, '-xf', '-'], {
      stdio: [archive.stdout, 'inherit', 'inherit'],
    })
    archive.stdin.end(list.join('\n'))
    const [code] = await once(unpack, 'close')
    if (code !== 0) throw new Error(`tar ends with ${code}`)
  }
}

/** Runs a command and resolves with its exit code and output, even if it fails. */
export function runAndCapture(command: readonly [string, ...string[]]): Promise<LabProgramResult> {
  const [program, ...words] = command
  return new Promise((resolve) => {
    execFile(
      program,
      words,
      { env: rootLoginEnvironment, timeout: 120_000 },
      (error, stdout, stderr) => {
        const exitCode = typeof error?.code === 'number' ? error.code : error ? -1 : 0
        resolve({ exitCode, stdout, stderr })
      },
    )
  })
}

async function listInstalledPackages(): Promise<readonly InstalledPackage[]> {
  const fields = ['Package', 'Essential', 'Pre-Depends', 'Depends', 'Provides', 'db:Status-Status']
  const format = `${fields.map((field) => `\${${field}}`).join('\\t')}\\n`
  const { stdout } = await run('dpkg-query', ['--show', '--showformat', format])
  return stdout
    .split('\n')
    .map((line) => line.split('\t'))
    .filter((parts) => parts[5] === 'installed')
    .map(([name = '', essential, before = '', depends = '', provides = '']) => ({
      name,
      essential: essential === 'yes',
      depends: [...parseDependencyField(before), ...parseDependencyField(depends)],
      provides: parseDependencyField(provides).flat(),
    }))
}

/** Parses a dpkg dependency field into groups of package names, without versions and architectures. */
const parseDependencyField = (field: string): string[][] =>
  field
    .split(',')
    .filter((part) => part.trim() !== '')
    .map((part) => part.split('|').map((name) => name.trim().replace(/[ (:].*/, '')))

/**
 * Returns `packages`, the essential packages and all their dependencies. Throws if a requested package is not installed
 * on this machine.
 */
function resolveDependencies(
  known: readonly InstalledPackage[],
  packages: readonly string[],
): string[] {
  const byName = new Map(known.map((each) => [each.name, each]))
  for (const each of known)
    for (const name of each.provides) if (!byName.has(name)) byName.set(name, each)
  const found = new Set<string>()
  const pending = [
    ...known.filter(({ essential }) => essential).map(({ name }) => name),
    ...packages,
  ]
  for (let name = pending.pop(); name !== undefined; name = pending.pop()) {
    const each = byName.get(name)
    if (!each) throw new Error(`this machine has no package ${name}`)
    if (found.has(each.name)) continue
    found.add(each.name)
    for (const choices of each.depends)
      pending.push(...choices.filter((choice) => byName.has(choice)).slice(0, 1))
  }
  return [...found].sort()
}
