/** Writes the files that members mount, in place. A container may change its own in any way. */

import { hash } from 'node:crypto'
import { chmod, chown, type FileHandle, open, readdir, rm, rmdir, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { overwriteFile } from '../../adapters/host/atomic-file.ts'
import { errorCodeOf, ignoreMissingFile } from '../../ports/errors.ts'
import { fillHostsFile, macInHostsFile } from './core/hosts-file.ts'
import type { MountedFileInfo } from './proto/starling.ts'

/** Of the 255 bytes of a file's name, this many are left for the project and the service. */
const namesLengthMax = 226
const digestLength = 16

const fitName = (name: string, lengthMax: number): string =>
  name.length > lengthMax ? hash('sha256', name).slice(0, digestLength) : name

const projectPartOf = (project: string): string => fitName(project, namesLengthMax - digestLength)

/** Stands for the service in the names of its containers' files. */
export const servicePartOf = (project: string, service: string): string =>
  fitName(service, namesLengthMax - projectPartOf(project).length)

/** Begins the names of all files of a project, or of one of its services. */
export const mountedFilePrefix = (project: string, service?: string): string =>
  `compose-${projectPartOf(project)}.${service === undefined ? '' : `${servicePartOf(project, service)}.`}`

export const mountedFileName = ({
  project,
  service,
  kind,
}: Record<'project' | 'service' | 'kind', string>): string =>
  `${mountedFilePrefix(project)}${service}.${kind}`

export type FileOwner = Readonly<Record<'uid' | 'gid', number>>

const fileBytesMax = 131_072

export class MountedFiles {
  readonly #directory: string
  readonly #addressesOf: (mac: string) => readonly string[]
  readonly #macByPath = new Map<string, string | undefined>()

  constructor(directory: string, addressesOf: (mac: string) => readonly string[]) {
    this.#directory = directory
    this.#addressesOf = addressesOf
  }

  async load(migrateResolvConf: (name: string, text: string) => string | undefined): Promise<void> {
    for (const path of await this.#find('compose-', /\.hosts$/))
      await edit(path, (text) => void this.#macByPath.set(path, macInHostsFile(text)))
    for (const path of await this.#find('compose-', /\.resolv$/))
      await edit(path, (text) => migrateResolvConf(basename(path), text))
  }

  /** `root` is the host's user who is root in containers, if Docker remaps users. */
  async write(project: string, files: readonly MountedFileInfo[], root?: FileOwner): Promise<void> {
    const writes = files.map(async (file) => {
      const path = join(this.#directory, mountedFileName({ ...file, project }))
      if (file.keep && (await stat(path).catch(ignoreMissingFile))?.isFile()) return
      this.#macByPath.set(path, macInHostsFile(file.text))
      await removeFileOrItsStandIn(path)
      await overwriteFile(path, fillHostsFile(file.text, this.#addressesOf))
      await chmod(path, 0o644)
      // As under Docker, a container's root may edit these files.
      if (root) await chown(path, root.uid, root.gid)
    })
    await Promise.all(writes)
  }

  async namesOf(project: string): Promise<string[]> {
    const paths = await this.#find(mountedFilePrefix(project), /\.(resolv|hosts)$/)
    // The copies of secrets and configs do not name their project.
    const copies = await this.#find('compose-', /\.file$/)
    return [...paths, ...copies].map((path) => basename(path))
  }

  async remove(names: readonly string[]): Promise<void> {
    for (const path of names.map((name) => join(this.#directory, name))) {
      this.#macByPath.delete(path)
      await removeFileOrItsStandIn(path)
    }
  }

  async updateOwnName(mac: string): Promise<void> {
    for (const [path, owner] of this.#macByPath)
      if (owner === mac) await edit(path, (text) => fillHostsFile(text, this.#addressesOf))
  }

  async #find(prefix: string, ending: RegExp): Promise<string[]> {
    const names = await readdir(this.#directory)
    return names.flatMap((name) =>
      name.startsWith(prefix) && ending.test(name) ? join(this.#directory, name) : [],
    )
  }
}

/** Docker makes an empty directory in the place of a missing file. */
const removeFileOrItsStandIn = (path: string): Promise<void> =>
  rmdir(path).catch(() => rm(path, { force: true }))

/** Leaves a file alone that its container has made immutable or huge. */
async function edit(path: string, change: (text: string) => string | undefined): Promise<void> {
  await using file = await openForWriting(path).catch(() => undefined)
  if (!file) return
  const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(fileBytesMax))
  const text =
    bytesRead < fileBytesMax ? change(buffer.toString('latin1', 0, bytesRead)) : undefined
  if (text === undefined) return
  const { bytesWritten } = await file.write(text, 0, 'latin1')
  if (bytesWritten < text.length) throw new Error(`cannot write all of ${path}`)
  await file.truncate(text.length)
}

/** A container may have changed the file's mode or owner, which the agent cannot override. It gets both back. */
async function openForWriting(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'r+')
  } catch (thrown) {
    if (errorCodeOf(thrown) !== 'EACCES') throw thrown
  }
  const { uid, gid, mode } = await stat(path)
  await chown(path, process.getuid?.() ?? 0, gid)
  await chmod(path, mode | 0o600)
  return open(path, 'r+').finally(async () => {
    await chmod(path, mode)
    await chown(path, uid, gid)
  })
}
