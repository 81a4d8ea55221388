/**
 * Gives a node the standard plugins that it lacks, from starling's image. Debian's builds need a recent glibc, which
 * the node may not have, so they get a folder with their own libraries, and a copy of our static plugin starts each
 * (native/launcher.c).
 */

import { existsSync, lstatSync } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { create, replace } from './installed-file.ts'
import { furtherPlugins } from './wire/conflist.ts'

/** containerd calls `loopback` for each Pod, whatever the network lists. */
const names = ['bridge', 'loopback', ...furtherPlugins] as const
const folder = 'starling-plugins'
/** Only the image has it. */
const imagePlugins = '/opt/starling/cni-plugins'

/** `launcher`: the path of our own plugin. Rejects with an InstallationError. */
export async function addMissingPlugins(
  binDir: string,
  { launcher, source = imagePlugins }: { readonly launcher: string; readonly source?: string },
): Promise<void> {
  if (!existsSync(source)) return
  const missing = names.filter((name) => !entryAt(join(binDir, name)))
  const wanted = [...missing, ...(await addedPlugins(binDir))]
  if (wanted.length === 0) return
  const libraries = (await readdir(source)).filter((file) => file.includes('.so'))
  for (const file of [...libraries, ...wanted])
    await replace(join(binDir, folder, file), await readFile(join(source, file)), 0o755)
  for (const name of missing) await create(join(binDir, name), await readFile(launcher), 0o755)
}

/** Leaves out a plugin that the node has since replaced with its own. */
export async function addedFiles(binDir: string): Promise<readonly string[]> {
  return [...(await addedPlugins(binDir)), folder]
    .map((name) => join(binDir, name))
    .filter((path) => existsSync(path))
}

/** True for a link that may work on the node, although its target is not in this container. */
export const leadsOutOfImage = (path: string): boolean =>
  existsSync(imagePlugins) && entryAt(path) !== undefined && !existsSync(path)

async function addedPlugins(binDir: string): Promise<readonly string[]> {
  const added: string[] = []
  for (const name of names) {
    const path = join(binDir, name)
    if (entryAt(path)?.isFile() && (await readFile(path)).includes(folder)) added.push(name)
  }
  return added
}

const entryAt = (path: string) => lstatSync(path, { throwIfNoEntry: false })
