/** Installs or upgrades the tarball that this command runs from, with the same effects as the package. */

import { existsSync } from 'node:fs'
import {
  chmod,
  cp,
  lchown,
  mkdir,
  readdir,
  readFile,
  rename,
  rm,
  symlink,
  writeFile,
} from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { codeOf, unlessAbsent } from '../../ports/thrown.ts'
import { CommandError } from '../session.ts'
import type { Steps } from '../steps.ts'
import { reloadService, unitFile } from './service.ts'

export const installedHome = '/opt/starling'
const command = '/usr/local/bin/starling'
const cache = '/var/cache/starling'
/** The folder above dist/. */
const ownHome = dirname(import.meta.dirname)
/**
 * A tarball's folder `system` has the files for /etc, and `build`: its version and a digest. An installation keeps a
 * copy of that folder here, to tell later whether the operator has edited a file.
 */
const record = join(installedHome, 'installed')

const isTarball = (home: string): boolean => existsSync(join(home, 'system/build'))

export const runsFromTarball = (): boolean => isTarball(ownHome)

export const isTarballInstalled = (): boolean => isTarball(installedHome) && existsSync(record)

/** Each step can be repeated, and the record gets `build` last, so the next run completes an interrupted one. */
export async function installTarball(steps: Steps): Promise<void> {
  const build = await readFile(join(ownHome, 'system/build'), 'utf8')
  if ((await textAt(join(record, 'build'))) === build) return
  await refuseOtherInstallation()
  const warnings: string[] = []
  const what = `starling ${build.split(' ')[0]} in ${installedHome}`
  await steps.take('service', ['install', what], async () => {
    try {
      const draft = await copyProgram()
      warnings.push(...(await placeSystemFiles()), ...(await linkCommand()))
      await replaceHome(draft)
    } catch (thrown) {
      const fix = process.getuid?.() === 0 ? 'check its disk' : 'run it as root'
      const { path = installedHome } = thrown as NodeJS.ErrnoException
      throw new CommandError('unwritable', `cannot install ${path} (${codeOf(thrown)}): ${fix}`)
    }
    await reloadService()
    await writeFile(join(record, 'build'), build)
    await chmod(join(record, 'build'), 0o644)
  })
  for (const warning of warnings) steps.say('warning', warning)
}

async function refuseOtherInstallation(): Promise<void> {
  const refusal = (text: string) =>
    new CommandError('usage', `nothing was changed, because ${text}`)
  const unit = await unitFile()
  if (unit !== undefined && !(await textAt(unit))?.includes(installedHome) && !isTarballInstalled())
    throw refusal(
      `${unit} belongs to another installation: use its own starling up, or remove it first (apt remove starling keeps the node)`,
    )
  const isInside = ownHome.startsWith(`${installedHome}/`)
  if (isInside || (existsSync(installedHome) && !isTarball(installedHome)))
    throw refusal(`the installation would replace other files in ${installedHome}: move them away`)
}

/** The unpacked files may have any owner and modes. */
async function copyProgram(): Promise<string> {
  const draft = `${installedHome}.new`
  await makeDirectory(dirname(draft))
  await rm(draft, { recursive: true, force: true })
  const skipped = ['dist/cache', 'installed'].map((name) => join(ownHome, name))
  const filter = (path: string) => !skipped.includes(path)
  await cp(ownHome, draft, { recursive: true, verbatimSymlinks: true, filter })
  await cp(join(draft, 'system/etc'), join(draft, 'installed/etc'), { recursive: true })
  await symlink(cache, join(draft, 'dist/cache'))
  await chmod(draft, 0o755)
  for (const entry of await readdir(draft, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name)
    const isProgram = entry.isDirectory() || /\/(bin|native\/[^/]+)$/.test(entry.parentPath)
    await lchown(path, 0, 0)
    if (!entry.isSymbolicLink()) await chmod(path, isProgram ? 0o755 : 0o644)
  }
  return draft
}

async function replaceHome(draft: string): Promise<void> {
  const former = `${installedHome}.old`
  await rm(former, { recursive: true, force: true })
  await rename(installedHome, former).catch(unlessAbsent)
  await rename(draft, installedHome)
  await rm(former, { recursive: true, force: true })
  // The new version compiles its code again. A running command may write there meanwhile, so a failure is fine.
  await rm(cache, { recursive: true, force: true }).catch(() => undefined)
  await makeDirectory(cache)
}

/** Keeps a file that the operator has edited, and returns a warning if that withholds a change. */
async function placeSystemFiles(): Promise<string[]> {
  const warnings: string[] = []
  const root = join(ownHome, 'system')
  for (const entry of await readdir(join(root, 'etc'), { recursive: true, withFileTypes: true })) {
    const path = `/${relative(root, join(entry.parentPath, entry.name))}`
    // A host without NetworkManager does not get its directory.
    if (!entry.isFile() || !existsSync(dirname(dirname(path)))) continue
    const wanted = await readFile(join(root, path), 'utf8')
    const [present, former] = [await textAt(path), await textAt(join(record, path))]
    if (present === undefined || (present === former && present !== wanted)) {
      await makeDirectory(dirname(path))
      await writeFile(path, wanted, { flush: true })
      if (present === undefined) await chmod(path, 0o644)
    } else if (wanted !== present && wanted !== former)
      warnings.push(`kept your ${path}; compare it with ${join(record, path)}`)
  }
  return warnings
}

async function linkCommand(): Promise<string[]> {
  const target = join(installedHome, 'bin/starling')
  try {
    await symlink(target, command)
  } catch (thrown) {
    if (!isTarballInstalled())
      return [`cannot create ${command} (${codeOf(thrown)}): call starling as ${target}`]
  }
  return []
}

/** Other users read these directories too, such as systemd-networkd, so the umask must not close a new one. */
async function makeDirectory(path: string): Promise<void> {
  if (await mkdir(path, { recursive: true })) await chmod(path, 0o755)
}

const textAt = (path: string): Promise<string | undefined> =>
  readFile(path, 'utf8').catch(unlessAbsent)
