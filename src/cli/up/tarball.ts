/**
 * Installs or upgrades starling from the unpacked tarball that this command runs from. Like dpkg, it records which
 * files it has installed.
 */

import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, readFile, realpath, rm, symlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { replaceFile } from '../../adapters/host/atomic-file.ts'
import { errorCodeOf, errorMessageOf, ignoreMissingFile } from '../../ports/errors.ts'
import type { CliFeatures } from '../feature.ts'
import { limitForwarding } from '../limit-forwarding.ts'
import { CommandError } from '../session.ts'
import type { StepReporter } from '../steps.ts'
import { findUnitFilePath, reloadSystemdAndRestartService } from './service.ts'

export const installDirectory = '/opt/starling'
const command = '/usr/local/bin/starling'
const cache = '/var/cache/starling'
/** The root of the unpacked tarball, which is the parent of dist/. */
const ownHome = dirname(import.meta.dirname)
/**
 * The directory that records what is installed: the original files for /etc, the list of installed files, and the
 * build's version. An upgrade uses it to tell which files are starling's and whether they were edited.
 */
const record = join(installDirectory, 'installed')

export const isRunningFromTarball = (): boolean => existsSync(join(ownHome, 'system/build'))

export const isTarballInstalled = (): boolean => existsSync(join(record, 'files'))

/**
 * Installs this build unless it is already installed. The `build` file, which names the installed build, is written
 * last. If the installation is interrupted, the next run therefore completes it.
 */
export async function installTarball(steps: StepReporter, features: CliFeatures): Promise<void> {
  const build = await readFile(join(ownHome, 'system/build'), 'utf8')
  const former = await textAt(join(record, 'build'))
  if (former === build) return
  const files = await listAt(join(ownHome, 'system/files'))
  if (!isTarballInstalled()) await refuseOtherInstallation(files)
  const warnings: string[] = []
  const replaced = former ? `, in place of ${former.split(' ')[0]}` : ''
  const what = `starling ${build.split(' ')[0]} in ${installDirectory}${replaced}`
  await steps.perform('service', ['install', what], async () => {
    if (former?.startsWith('0.2.'))
      await limitForwarding('after-upgrade', { features }).catch((thrown) =>
        warnings.push(errorMessageOf(thrown)),
      )
    await installing(async () => {
      await rm(join(record, 'build'), { force: true })
      await placeProgram(files)
      warnings.push(...(await placeSystemFiles(files)), ...(former ? [] : await linkCommand()))
    })
    await reloadSystemdAndRestartService()
    await installing(() => place(join(record, 'build'), build))
  })
  for (const warning of warnings) steps.print('warning', warning)
}

async function refuseOtherInstallation(files: readonly string[]): Promise<void> {
  const refusal = (text: string) =>
    new CommandError('usage', `nothing was changed, because ${text}`)
  const unit = await findUnitFilePath()
  if (unit !== undefined)
    throw refusal(
      `${unit} belongs to another installation: use its own starling up, or remove it first`,
    )
  const taken = files.map((file) => join(installDirectory, file)).find((path) => existsSync(path))
  if (taken && ownHome !== installDirectory)
    throw refusal(`${taken} exists: move ${installDirectory} away`)
}

/**
 * Copies the program's `files` to the installation directory, and removes those that only the previous version had. Any
 * other file is left alone.
 */
async function placeProgram(files: readonly string[]): Promise<void> {
  const list = join(record, 'files')
  const obsolete = (await listAt(list)).filter((file) => !files.includes(file))
  await makeDirectory(dirname(installDirectory))
  // Reset owner and mode even on existing directories: the tarball may have been unpacked in place with any owner and
  // mode.
  for (const directory of new Set([record, ...files.flatMap(directoriesOf)].sort())) {
    await mkdir(directory, { recursive: true })
    await chown(directory, 0, 0)
    await chmod(directory, 0o755)
  }
  await place(list, `${[...files, ...obsolete].join('\n')}\n`)
  for (const file of files) {
    const mode = /^(bin|dist\/native)\//.test(file) ? 0o755 : 0o644
    await place(join(installDirectory, file), await readFile(join(ownHome, file)), mode)
  }
  for (const file of obsolete) await rm(join(installDirectory, file), { force: true })
  await place(list, `${files.join('\n')}\n`)
  // Clear the compile cache, which the new version rebuilds. Ignore failures, because a running command may be writing
  // to it.
  const link = join(installDirectory, 'dist/cache')
  for (const each of [link, cache])
    await rm(each, { recursive: true, force: true }).catch(() => undefined)
  await makeDirectory(cache)
  await symlink(cache, link)
}

const directoriesOf = (file: string): string[] =>
  file.split('/').map((_, depth, names) => join(installDirectory, ...names.slice(0, depth)))

/**
 * Installs the files under /etc. A file that the operator has edited is kept, with a warning if the new version would
 * have changed it.
 */
async function placeSystemFiles(files: readonly string[]): Promise<string[]> {
  const warnings: string[] = []
  for (const file of files.filter((each) => each.startsWith('system/etc/'))) {
    const path = file.slice('system'.length)
    // Skip a config file if the software that it configures (such as NetworkManager) is not installed.
    if (!existsSync(dirname(dirname(path)))) continue
    const wanted = await readFile(join(ownHome, file), 'utf8')
    const present = await textAt(path)
    const former = await textAt(join(record, path))
    if (present === undefined || (present === former && present !== wanted))
      await place(path, wanted)
    else if (wanted !== present && wanted !== former)
      warnings.push(`kept your ${path}; compare it with ${join(installDirectory, file)}`)
    await place(join(record, path), wanted)
  }
  return warnings
}

async function linkCommand(): Promise<string[]> {
  const target = join(installDirectory, 'bin/starling')
  const code = await symlink(target, command).catch(errorCodeOf)
  const isLinked = (await realpath(command).catch(() => '')) === (await realpath(target))
  return isLinked ? [] : [`cannot create ${command} (${code}): call starling as ${target}`]
}

/**
 * Writes a file atomically. The temporary file has a fixed name, so if a crash leaves it behind, the next run replaces
 * it.
 */
async function place(path: string, contents: string | Buffer, mode = 0o644): Promise<void> {
  await makeDirectory(dirname(path))
  await replaceFile(path, contents, mode, `${path}.starling-draft`)
}

/**
 * Creates a directory with mode 0755 regardless of the umask, so that services such as systemd-networkd can read it.
 */
async function makeDirectory(path: string): Promise<void> {
  if (await mkdir(path, { recursive: true })) await chmod(path, 0o755)
}

const installing = (write: () => Promise<void>): Promise<void> =>
  write().catch((thrown) => {
    const fix = process.getuid?.() === 0 ? 'check its disk' : 'run it as root'
    const { path = installDirectory } = thrown as NodeJS.ErrnoException
    throw new CommandError('unwritable', `cannot install ${path} (${errorCodeOf(thrown)}): ${fix}`)
  })

const textAt = (path: string): Promise<string | undefined> =>
  readFile(path, 'utf8').catch(ignoreMissingFile)

const listAt = async (path: string): Promise<string[]> => (await textAt(path))?.match(/.+/g) ?? []
