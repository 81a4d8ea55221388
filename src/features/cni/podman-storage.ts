/** Finds the directories of podman's database in its configuration files. */

import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreMissingFile } from '../../ports/errors.ts'

const defaults = { graphroot: '/var/lib/containers/storage', runroot: '/run/containers/storage' }

/**
 * Returns the directories in which podman may keep its database: `graphroot`, or `runroot` with a transient store, or
 * `static_dir`. Rejects if a file cannot be read.
 */
export async function findPodmanDatabaseDirectories(root = '/'): Promise<string[]> {
  const settings = await readIfPresent(join(root, 'etc/containers/containers.conf'))
  return [
    ...(await findStorageDirectories('graphroot', root)),
    ...(await findStorageDirectories('runroot', root)),
    ...valuesOf('static_dir', [settings]),
  ]
}

/**
 * Only podman 6 and later read drop-in files, and the agent does not know podman's version, so there may be two
 * directories. `root` is prefixed to the configuration's paths.
 */
export async function findStorageDirectories(
  key: keyof typeof defaults,
  root = '/',
): Promise<string[]> {
  const vendor = join(root, 'usr/share/containers')
  const admin = join(root, 'etc/containers')
  const main =
    (await readIfPresent(join(admin, 'storage.conf'))) ??
    (await readIfPresent(join(vendor, 'storage.conf')))
  const dropIns = await Promise.all((await listDropIns([vendor, admin])).map(readIfPresent))
  const lastIn = (files: readonly (string | undefined)[]) =>
    valuesOf(key, files).at(-1) || defaults[key]
  return [...new Set([lastIn([main, ...dropIns]), lastIn([main])])]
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

const valuesOf = (key: string, files: readonly (string | undefined)[]): string[] =>
  files.flatMap(
    (text = '') =>
      new RegExp(`^\\s*(?:storage\\.)?${key}\\s*=\\s*["']([^"']*)`, 'm').exec(text)?.[1] ?? [],
  )

const readIfPresent = (path: string): Promise<string | undefined> =>
  readFile(path, 'utf8').catch(ignoreMissingFile)
