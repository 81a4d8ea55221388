/**
 * Copies missing standard CNI plugins from starling's container image to a node.
 *
 * The plugins need a recent glibc, which the node may lack. So they are installed with their own libraries, and run
 * through a small static launcher (native/launcher.c).
 */

import { existsSync, lstatSync } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { isAsInstalled, isOwnPlugin } from './authorship.ts'
import { createIfMissing, type InstalledFiles, replaceIfChanged } from './installed-file.ts'
import { optionalPlugins } from './wire/conflist.ts'

/**
 * The plugins to install. `loopback` is included because containerd calls it for every Pod, even if the network file
 * does not mention it.
 */
const standardPluginNames = ['bridge', 'loopback', ...optionalPlugins] as const
const pluginFolderName = 'starling-plugins'
/** The directory from which the standard CNI plugins are installed. It exists only in starling's container image. */
const imagePluginDirectory = '/opt/starling/cni-plugins'

/**
 * Installs the missing plugins. `launcher` is the path of starling's own plugin. Rejects with an InstallationError on
 * failure.
 */
export async function addMissingPlugins(
  binDir: string,
  {
    launcher,
    source = imagePluginDirectory,
  }: { readonly launcher: string; readonly source?: string },
): Promise<void> {
  if (!existsSync(source)) return
  const missing = standardPluginNames.filter((name) => !lstatIfExists(join(binDir, name)))
  const wanted = [...missing, ...pluginsWeInstalled(binDir)]
  if (wanted.length === 0) return
  const libraries = (await readdir(source)).filter(isLibrary)
  for (const file of [...libraries, ...wanted])
    await replaceIfChanged(
      join(binDir, pluginFolderName, file),
      await readFile(join(source, file)),
      0o755,
    )
  for (const name of missing)
    await createIfMissing(join(binDir, name), await readFile(launcher), 0o755)
}

/** Lists what `addMissingPlugins` installed, except for plugins that have been replaced since. */
export async function findAddedPlugins(binDir: string): Promise<InstalledFiles> {
  const folder = join(binDir, pluginFolderName)
  const hasFolder = lstatIfExists(folder)?.isDirectory() === true
  const { own = [], kept = [] } = Object.groupBy(hasFolder ? await readdir(folder) : [], (name) =>
    (isLibrary(name) || standardPluginNames.some((each) => each === name)) &&
    isAsInstalled(join(folder, name))
      ? 'own'
      : 'kept',
  )
  return {
    files: [
      ...pluginsWeInstalled(binDir).map((name) => join(binDir, name)),
      ...own.map((name) => join(folder, name)),
    ],
    directories: hasFolder ? [folder] : [],
    kept: kept.map((name) => join(folder, name)),
  }
}

const isLibrary = (name: string): boolean => /\.so(\.\d+)*$/.test(name)

/** True for a symbolic link that is dangling inside this container but may resolve on the node. */
export const isSymlinkDanglingInContainer = (path: string): boolean =>
  existsSync(imagePluginDirectory) && lstatIfExists(path) !== undefined && !existsSync(path)

const pluginsWeInstalled = (binDir: string): readonly string[] =>
  standardPluginNames.filter((name) => isOwnPlugin(join(binDir, name)))

const lstatIfExists = (path: string) => lstatSync(path, { throwIfNoEntry: false })
