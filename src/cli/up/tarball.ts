/**
 * Installs or upgrades starling from the unpacked tarball that this command runs from. Like dpkg, it records which
 * files it has installed.
 */

import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, readFile, realpath, rm, symlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { draftPathOf, replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import { errorCodeOf, ignoreMissingFile } from '../../ports/errors.ts'
import { CommandError } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'
import { findUnitFilePath, reloadSystemdAndRestartService } from '../systemd.ts'

export const installDirectory = '/opt/starling'
const commandSymlinkPath = '/usr/local/bin/starling'
const compileCacheDirectory = '/var/cache/starling'
/** The root of the unpacked tarball, which is the parent of dist/. */
const tarballRoot = dirname(import.meta.dirname)
/**
 * The directory that records what is installed: the original files for /etc, the list of installed files, and the
 * build's version. An upgrade uses it to tell which files are starling's and whether they were edited.
 */
const installRecordDirectory = join(installDirectory, 'installed')

export const isRunningFromTarball = (): boolean => existsSync(join(tarballRoot, 'system/build'))

export const isTarballInstalled = (): boolean => existsSync(join(installRecordDirectory, 'files'))

/**
 * Installs this build unless it is already installed. The `build` file, which names the installed build, is written
 * last. If the installation is interrupted, the next run therefore completes it.
 */
export async function installTarball(steps: StepReporter): Promise<void> {
  const build = await readFile(join(tarballRoot, 'system/build'), 'utf8')
  const installedBuild = await readTextIfPresent(join(installRecordDirectory, 'build'))
  if (installedBuild === build) return
  const files = await readLinesOrEmpty(join(tarballRoot, 'system/files'))
  const warnings: string[] = []
  const replaced = installedBuild ? `, in place of ${installedBuild.split(' ')[0]}` : ''
  const what = `starling ${build.split(' ')[0]} in ${installDirectory}${replaced}`
  await steps.perform('service', ['install', what], async () => {
    await wrapInstallErrors(async () => {
      await rm(join(installRecordDirectory, 'build'), { force: true })
      await installProgramFiles(files)
      warnings.push(
        ...(await installSystemFiles(files)),
        ...(installedBuild ? [] : await createCommandSymlink()),
      )
    })
    await reloadSystemdAndRestartService()
    await wrapInstallErrors(() => writeFileAtomically(join(installRecordDirectory, 'build'), build))
  })
  for (const warning of warnings) steps.print('warning', warning)
}

export async function assertMayInstallTarball(): Promise<void> {
  if (isTarballInstalled()) return
  const files = await readLinesOrEmpty(join(tarballRoot, 'system/files'))
  const refusal = (text: string) =>
    new CommandError('usage', `nothing was changed, because ${text}`)
  const unit = await findUnitFilePath()
  if (unit !== undefined)
    throw refusal(
      `${unit} belongs to another installation: use its own starling up, or remove it first`,
    )
  const taken = files.map((file) => join(installDirectory, file)).find((path) => existsSync(path))
  if (taken && tarballRoot !== installDirectory)
    throw refusal(`${taken} exists: move ${installDirectory} away`)
}

/**
 * Copies the program's `files` to the installation directory, and removes those that only the previous version had. Any
 * other file is left alone.
 */
async function installProgramFiles(files: readonly string[]): Promise<void> {
  const list = join(installRecordDirectory, 'files')
  const obsolete = (await readLinesOrEmpty(list)).filter(
    (file) => !files.includes(file) && !file.split('/').includes('..'),
  )
  await createReadableDirectory(dirname(installDirectory))
  // Reset owner and mode even on existing directories: the tarball may have been unpacked in place with any owner and
  // mode.
  for (const directory of new Set(
    [installRecordDirectory, ...files.flatMap(parentDirectoriesOf)].sort(),
  )) {
    await mkdir(directory, { recursive: true })
    await chown(directory, 0, 0)
    await chmod(directory, 0o755)
  }
  await writeFileAtomically(list, `${[...files, ...obsolete].join('\n')}\n`)
  for (const file of files) {
    const mode = /^(bin|dist\/native)\//.test(file) ? 0o755 : 0o644
    await writeFileAtomically(
      join(installDirectory, file),
      await readFile(join(tarballRoot, file)),
      mode,
    )
  }
  for (const file of obsolete) await rm(join(installDirectory, file), { force: true })
  await writeFileAtomically(list, `${files.join('\n')}\n`)
  // Clear the compile cache, which the new version rebuilds. Ignore failures, because a running command may be writing
  // to it.
  const link = join(installDirectory, 'dist/cache')
  for (const each of [link, compileCacheDirectory])
    await rm(each, { recursive: true, force: true }).catch(() => undefined)
  await createReadableDirectory(compileCacheDirectory)
  await symlink(compileCacheDirectory, link)
}

const parentDirectoriesOf = (file: string): string[] =>
  file.split('/').map((_, depth, names) => join(installDirectory, ...names.slice(0, depth)))

/**
 * Installs the files under /etc. A file that the operator has edited is kept, with a warning if the new version would
 * have changed it.
 */
async function installSystemFiles(files: readonly string[]): Promise<string[]> {
  const warnings: string[] = []
  for (const file of files.filter((each) => each.startsWith('system/etc/'))) {
    const path = file.slice('system'.length)
    // Skip a config file if the software that it configures (such as NetworkManager) is not installed.
    if (!existsSync(dirname(dirname(path)))) continue
    const wanted = await readFile(join(tarballRoot, file), 'utf8')
    const present = await readTextIfPresent(path)
    const former = await readTextIfPresent(join(installRecordDirectory, path))
    if (present === undefined || (present === former && present !== wanted))
      await writeFileAtomically(path, wanted)
    else if (wanted !== present && wanted !== former)
      warnings.push(`kept your ${path}; compare it with ${join(installDirectory, file)}`)
    await writeFileAtomically(join(installRecordDirectory, path), wanted)
  }
  return warnings
}

async function createCommandSymlink(): Promise<string[]> {
  const target = join(installDirectory, 'bin/starling')
  const code = await symlink(target, commandSymlinkPath).catch(errorCodeOf)
  const isLinked = (await realpath(commandSymlinkPath).catch(() => '')) === (await realpath(target))
  return isLinked
    ? []
    : [`cannot create ${commandSymlinkPath} (${code}): call starling as ${target}`]
}

/**
 * Writes a file atomically. The temporary file has a fixed name, so if a crash leaves it behind, the next run replaces
 * it.
 */
async function writeFileAtomically(
  path: string,
  contents: string | Buffer,
  mode = 0o644,
): Promise<void> {
  await createReadableDirectory(dirname(path))
  await replaceFileAtomically(path, contents, mode, draftPathOf(path))
}

/**
 * Creates a directory with mode 0755 regardless of the umask, so that services such as systemd-networkd can read it.
 */
async function createReadableDirectory(path: string): Promise<void> {
  if (await mkdir(path, { recursive: true })) await chmod(path, 0o755)
}

const wrapInstallErrors = (write: () => Promise<void>): Promise<void> =>
  write().catch((thrown) => {
    const fix = process.getuid?.() === 0 ? 'check its disk' : 'run it as root'
    const { path = installDirectory } = thrown as NodeJS.ErrnoException
    throw new CommandError('unwritable', `cannot install ${path} (${errorCodeOf(thrown)}): ${fix}`)
  })

const readTextIfPresent = (path: string): Promise<string | undefined> =>
  readFile(path, 'utf8').catch(ignoreMissingFile)

const readLinesOrEmpty = async (path: string): Promise<string[]> =>
  (await readTextIfPresent(path))?.match(/.+/g) ?? []
