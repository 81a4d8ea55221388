/** Installs or upgrades the tarball that this command runs from, file by file as dpkg does with the package. */

import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, readFile, realpath, rm, symlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { replaceFile } from '../../adapters/host/whole-file.ts'
import { codeOf, reasonOf, unlessAbsent } from '../../ports/thrown.ts'
import type { Features } from '../feature.ts'
import { limitForwarding } from '../limit-forwarding.ts'
import { CommandError } from '../session.ts'
import type { Steps } from '../steps.ts'
import { reloadService, unitFile } from './service.ts'

export const installedHome = '/opt/starling'
const command = '/usr/local/bin/starling'
const cache = '/var/cache/starling'
/** The folder above dist/. */
const ownHome = dirname(import.meta.dirname)
/**
 * A tarball's folder `system` has the files for /etc, the list `files`, and `build`: its version and a digest. An
 * installation keeps a copy of that folder here, to know later which files are its own and unedited.
 */
const record = join(installedHome, 'installed')

export const runsFromTarball = (): boolean => existsSync(join(ownHome, 'system/build'))

export const isTarballInstalled = (): boolean => existsSync(join(record, 'files'))

/** The record gets `build` last, so the next run completes an interrupted one. */
export async function installTarball(steps: Steps, features: Features): Promise<void> {
  const build = await readFile(join(ownHome, 'system/build'), 'utf8')
  const former = await textAt(join(record, 'build'))
  if (former === build) return
  const files = await listAt(join(ownHome, 'system/files'))
  if (!isTarballInstalled()) await refuseOtherInstallation(files)
  const warnings: string[] = []
  const replaced = former ? `, in place of ${former.split(' ')[0]}` : ''
  const what = `starling ${build.split(' ')[0]} in ${installedHome}${replaced}`
  await steps.take('service', ['install', what], async () => {
    if (former?.startsWith('0.2.'))
      await limitForwarding('after-upgrade', { features }).catch((thrown) =>
        warnings.push(reasonOf(thrown)),
      )
    await installing(async () => {
      await rm(join(record, 'build'), { force: true })
      await placeProgram(files)
      warnings.push(...(await placeSystemFiles(files)), ...(former ? [] : await linkCommand()))
    })
    await reloadService()
    await installing(() => place(join(record, 'build'), build))
  })
  for (const warning of warnings) steps.print('warning', warning)
}

async function refuseOtherInstallation(files: readonly string[]): Promise<void> {
  const refusal = (text: string) =>
    new CommandError('usage', `nothing was changed, because ${text}`)
  const unit = await unitFile()
  if (unit !== undefined)
    throw refusal(
      `${unit} belongs to another installation: use its own starling up, or remove it first`,
    )
  const taken = files.map((file) => join(installedHome, file)).find((path) => existsSync(path))
  if (taken && ownHome !== installedHome)
    throw refusal(`${taken} exists: move ${installedHome} away`)
}

/** Other files stay where they are, both beside the unpacked ones and in the installation. */
async function placeProgram(files: readonly string[]): Promise<void> {
  const list = join(record, 'files')
  const obsolete = (await listAt(list)).filter((file) => !files.includes(file))
  await makeDirectory(dirname(installedHome))
  // The unpacked files may have any owner and modes, also if they were unpacked right here.
  for (const directory of new Set([record, ...files.flatMap(directoriesOf)].sort())) {
    await mkdir(directory, { recursive: true })
    await chown(directory, 0, 0)
    await chmod(directory, 0o755)
  }
  await place(list, `${[...files, ...obsolete].join('\n')}\n`)
  for (const file of files) {
    const mode = /^(bin|dist\/native)\//.test(file) ? 0o755 : 0o644
    await place(join(installedHome, file), await readFile(join(ownHome, file)), mode)
  }
  for (const file of obsolete) await rm(join(installedHome, file), { force: true })
  await place(list, `${files.join('\n')}\n`)
  // The new version compiles its code again. A running command may write there meanwhile, so a failure is fine.
  const link = join(installedHome, 'dist/cache')
  for (const each of [link, cache])
    await rm(each, { recursive: true, force: true }).catch(() => undefined)
  await makeDirectory(cache)
  await symlink(cache, link)
}

const directoriesOf = (file: string): string[] =>
  file.split('/').map((_, depth, names) => join(installedHome, ...names.slice(0, depth)))

/** Keeps a file that the operator has edited, and returns a warning if that withholds a change. */
async function placeSystemFiles(files: readonly string[]): Promise<string[]> {
  const warnings: string[] = []
  for (const file of files.filter((each) => each.startsWith('system/etc/'))) {
    const path = file.slice('system'.length)
    // A host without NetworkManager does not get its directory.
    if (!existsSync(dirname(dirname(path)))) continue
    const wanted = await readFile(join(ownHome, file), 'utf8')
    const [present, former] = [await textAt(path), await textAt(join(record, path))]
    if (present === undefined || (present === former && present !== wanted))
      await place(path, wanted)
    else if (wanted !== present && wanted !== former)
      warnings.push(`kept your ${path}; compare it with ${join(installedHome, file)}`)
    await place(join(record, path), wanted)
  }
  return warnings
}

async function linkCommand(): Promise<string[]> {
  const target = join(installedHome, 'bin/starling')
  const code = await symlink(target, command).catch(codeOf)
  const isLinked = (await realpath(command).catch(() => '')) === (await realpath(target))
  return isLinked ? [] : [`cannot create ${command} (${code}): call starling as ${target}`]
}

/** The next run removes a draft that a crash has left. */
async function place(path: string, contents: string | Buffer, mode = 0o644): Promise<void> {
  await makeDirectory(dirname(path))
  await replaceFile(path, contents, mode, `${path}.starling-draft`)
}

/** The umask must not make a new one unreadable for other users, such as systemd-networkd's. */
async function makeDirectory(path: string): Promise<void> {
  if (await mkdir(path, { recursive: true })) await chmod(path, 0o755)
}

const installing = (write: () => Promise<void>): Promise<void> =>
  write().catch((thrown) => {
    const fix = process.getuid?.() === 0 ? 'check its disk' : 'run it as root'
    const { path = installedHome } = thrown as NodeJS.ErrnoException
    throw new CommandError('unwritable', `cannot install ${path} (${codeOf(thrown)}): ${fix}`)
  })

const textAt = (path: string): Promise<string | undefined> =>
  readFile(path, 'utf8').catch(unlessAbsent)

const listAt = async (path: string): Promise<string[]> => (await textAt(path))?.match(/.+/g) ?? []
