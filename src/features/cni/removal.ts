/** Finds and removes the plugins and network files that starling has installed. */

import { existsSync } from 'node:fs'
import { readdir, rm, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { isOwnNetworkFile, isOwnPlugin, isOwnSocketFile } from './authorship.ts'
import {
  type CniDirectories,
  defaultPluginDirectories,
  inspectNetworkFiles,
  socketFileOf,
} from './installation.ts'
import {
  type InstalledFiles,
  isTemporaryFile,
  rethrowAsInstallationError,
} from './installed-file.ts'
import { findAddedPlugins } from './standard-plugins.ts'
import { ipamPluginName } from './wire/conflist.ts'

export async function findCniFiles({ binDir, confDir }: CniDirectories): Promise<InstalledFiles> {
  const { starlingFiles } = await inspectNetworkFiles(confDir)
  const binDirs = binDir === undefined ? defaultPluginDirectories : [binDir]
  const parts = [
    {
      files: [...starlingFiles.filter(isOwnNetworkFile), ...(await findTemporaryFiles(confDir))],
      directories: [],
      kept: starlingFiles.filter((path) => !isOwnNetworkFile(path)),
    },
    ...(await Promise.all(binDirs.map((each) => findPluginFiles(each, ipamPluginName)))),
    ...(await Promise.all(binDirs.map(findAddedPlugins))),
  ]
  return {
    files: parts.flatMap(({ files }) => files),
    directories: parts.flatMap(({ directories }) => directories),
    kept: parts.flatMap(({ kept }) => kept),
  }
}

export async function findPluginFiles(directory: string, name: string): Promise<InstalledFiles> {
  const plugin = join(directory, name)
  const own = [plugin].filter(isOwnPlugin).concat([socketFileOf(plugin)].filter(isOwnSocketFile))
  return {
    files: [...own, ...(await findTemporaryFiles(directory))],
    directories: [],
    kept: [plugin, socketFileOf(plugin)].filter((path) => existsSync(path) && !own.includes(path)),
  }
}

export async function removeFiles({ files, directories }: InstalledFiles): Promise<void> {
  await rethrowAsInstallationError(async () => {
    for (const path of files) await rm(path)
    for (const path of directories) if ((await readdir(path)).length === 0) await rmdir(path)
  })
}

export const describeKeptFiles = ({ kept }: InstalledFiles): string =>
  `kept what you have written or changed: ${kept.join(', ')}`

async function findTemporaryFiles(directory: string): Promise<string[]> {
  const names = existsSync(directory) ? await readdir(directory) : []
  return names.filter(isTemporaryFile).map((name) => join(directory, name))
}
