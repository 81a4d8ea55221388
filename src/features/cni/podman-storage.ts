/** Finds podman's storage directory (`graphroot`) in its configuration files. */

import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreMissingFile } from '../../ports/errors.ts'

const defaultGraphRoot = '/var/lib/containers/storage'

/**
 * Returns the directories in which podman may keep its database. Only podman 6 and later read drop-in files, and the
 * agent does not know podman's version, so there may be two. `root` is prefixed to the configuration's paths.
 * Rejects if a file cannot be read.
 */
export async function findPodmanGraphRoots(root = '/'): Promise<string[]> {
  const vendor = join(root, 'usr/share/containers')
  const admin = join(root, 'etc/containers')
  const main =
    (await readIfPresent(join(admin, 'storage.conf'))) ??
    (await readIfPresent(join(vendor, 'storage.conf')))
  const dropIns = await Promise.all((await listDropIns([vendor, admin])).map(readIfPresent))
  return [...new Set([lastGraphRootIn([main, ...dropIns]), lastGraphRootIn([main])])]
}

/** Lists the drop-in files in podman's order: by name, where a later directory hides a file of the same name. */
async function listDropIns(parents: readonly string[]): Promise<string[]> {
  const directories = parents.flatMap((parent) =>
    ['storage.conf.d', 'storage.rootful.conf.d'].map((name) => join(parent, name)),
  )
  const pathsByName = new Map<string, string>()
  for (const directory of directories) {
    for (const entry of (await readdir(directory, { withFileTypes: true }).catch(
      ignoreMissingFile,
    )) ?? [])
      if (entry.isFile() && entry.name.endsWith('.conf'))
        pathsByName.set(entry.name, join(directory, entry.name))
  }
  return [...pathsByName.keys()].sort().flatMap((name) => pathsByName.get(name) ?? [])
}

const lastGraphRootIn = (files: readonly (string | undefined)[]): string =>
  files
    .flatMap((text = '') => /^\s*(?:storage\.)?graphroot\s*=\s*["']([^"']*)/m.exec(text)?.[1] ?? [])
    .at(-1) || defaultGraphRoot

const readIfPresent = (path: string): Promise<string | undefined> =>
  readFile(path, 'utf8').catch(ignoreMissingFile)
