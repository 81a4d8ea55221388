/** Lays out starling with its own Node, as the Debian package and the tarball ship it. */

import { execFile } from 'node:child_process'
import {
  chmod,
  copyFile,
  cp,
  lstat,
  lutimes,
  mkdir,
  readdir,
  readFile,
  writeFile,
} from 'node:fs/promises'
import { basename, dirname, extname, join, relative } from 'node:path'
import { promisify } from 'node:util'
import { ignoreMissingFile } from '../src/ports/errors.ts'
import { foldersNeeded, lockOf } from './lock.ts'
import { printed, shippedManifest } from './manifest.ts'
import { type Platform, platformNamed } from './native.ts'

export interface Package {
  readonly project: string
  readonly destination: string
  readonly platform: Platform['name']
  /** The path of Node for that platform. */
  readonly node: string
  /** Overrides the project's version. */
  readonly version?: string
}

/** The files that Node loads. The others are sources. */
const loaded = ['.js', '.json', '.node']

/** Writes bin/node, dist, node_modules and package.json into `home`. */
export async function addProgram(
  home: string,
  { project, platform, node }: Omit<Package, 'destination'>,
): Promise<void> {
  const at = (path: string): string => join(home, path)
  await mkdir(at('bin'), { recursive: true })
  await copyFile(node, at('bin/node'))
  const isForeign = (path: string): boolean =>
    /\/(prebuilds|native)\/[^/]+$/.test(path) && basename(path) !== platform
  const ours = (path: string): boolean => !isForeign(path) && basename(path) !== 'cache'
  await cp(join(project, 'dist'), at('dist'), { recursive: true, filter: ours })
  const manifest = await shippedManifest(project)
  await writeFile(at('package.json'), printed(manifest))
  for (const folder of foldersNeeded(await lockOf(project), Object.keys(manifest.dependencies))) {
    for (const file of await filesBelow(join(project, folder))) {
      if (isForeign(dirname(file)) || !(await isLoaded(file))) continue
      await place(home, relative(project, file), dirname(file))
    }
  }
  const addon = at(`node_modules/netlink/prebuilds/${platform}/node.napi.node`)
  const words = ['--strip-unneeded', '--remove-section=.comment', at('bin/node'), addon]
  // Without binutils, the files are only larger.
  await promisify(execFile)(platformNamed(platform).strip, words).catch(ignoreMissingFile)
}

async function isLoaded(file: string): Promise<boolean> {
  if (!loaded.includes(extname(file)) || file.includes('/@types/')) return false
  // Scripts of packages are not needed.
  return !(await readFile(file, 'latin1')).startsWith('#!')
}

/** Copies a file with the same name from the directory `from`. */
export async function place(root: string, path: string, from: string): Promise<void> {
  await mkdir(join(root, dirname(path)), { recursive: true })
  await copyFile(join(from, basename(path)), join(root, path))
}

/** Ascending. */
export async function filesBelow(folder: string): Promise<string[]> {
  const entries = await readdir(folder, { recursive: true, withFileTypes: true })
  return entries
    .filter((entry) => !entry.isDirectory())
    .map((entry) => join(entry.parentPath, entry.name))
    .sort()
}

/** Normalizes modes and times, so that they do not depend on the builder. */
export async function settle(path: string, date: Date): Promise<void> {
  const stats = await lstat(path)
  if (stats.isDirectory())
    for (const name of await readdir(path)) await settle(join(path, name), date)
  const isProgram = stats.isDirectory() || ((stats.mode & 0o100) !== 0 && extname(path) !== '.node')
  if (!stats.isSymbolicLink()) await chmod(path, isProgram ? 0o755 : 0o644)
  await lutimes(path, date, date)
}

/** Make tar's output independent of the builder. */
export const tarOptions = ['--create', '--sort=name', '--owner=0', '--group=0', '--numeric-owner']

export function sourceDate(): Date {
  const epoch = process.env.SOURCE_DATE_EPOCH
  if (epoch === undefined || epoch === '') return new Date()
  if (!/^[0-9]+$/.test(epoch)) throw new Error(`SOURCE_DATE_EPOCH=${epoch}: give seconds`)
  return new Date(Number(epoch) * 1_000)
}

export const seconds = (date: Date): string => String(Math.floor(date.getTime() / 1_000))
