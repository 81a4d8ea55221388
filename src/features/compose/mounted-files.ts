/** Writes the files that members mount, in place. A container may change its own in any way. */

import { chmod, chown, type FileHandle, open, readdir, rm, rmdir, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { overwriteFile } from '../../adapters/host/atomic-file.ts'
import { errorCodeOf, ignoreMissingFile } from '../../ports/errors.ts'
import { fillHostsFile, macInHostsFile } from './core/hosts-file.ts'
import { reorderSearchLine, type SearchOrder } from './core/search-domains.ts'
import type { MountedFileInfo } from './proto/starling.ts'

export const mountedFileName = ({
  project,
  service,
  kind,
}: Record<'project' | 'service' | 'kind', string>): string =>
  `compose-${project}.${service}.${kind}`

const fileBytesMax = 131_072

export class MountedFiles {
  readonly #directory: string
  readonly #addressesOf: (mac: string) => readonly string[]
  readonly #searchOrders = new Map<string, SearchOrder>()
  readonly #macByPath = new Map<string, string | undefined>()

  constructor(directory: string, addressesOf: (mac: string) => readonly string[]) {
    this.#directory = directory
    this.#addressesOf = addressesOf
  }

  async load(): Promise<void> {
    for (const path of await this.#find('compose-', /\.hosts$/))
      await edit(path, async (text) => void this.#macByPath.set(path, macInHostsFile(text)))
  }

  async write(project: string, files: readonly MountedFileInfo[]): Promise<void> {
    if (files.length > 0) this.#searchOrders.delete(project)
    const writes = files.map(async (file) => {
      const path = join(this.#directory, mountedFileName({ ...file, project }))
      if (file.keep && (await stat(path).catch(ignoreMissingFile))?.isFile()) return
      this.#macByPath.set(path, macInHostsFile(file.text))
      await removeFileOrItsStandIn(path)
      await overwriteFile(path, fillHostsFile(file.text, this.#addressesOf))
      await chmod(path, 0o644)
    })
    await Promise.all(writes)
  }

  async namesOf(project: string): Promise<string[]> {
    const paths = await this.#find(`compose-${project}.`, /\.(resolv|hosts)$/)
    return paths.map((path) => basename(path))
  }

  async remove(names: readonly string[]): Promise<void> {
    if (names.length > 0) this.#searchOrders.clear()
    for (const path of names.map((name) => join(this.#directory, name))) {
      this.#macByPath.delete(path)
      await removeFileOrItsStandIn(path)
    }
  }

  async updateOwnName(mac: string): Promise<void> {
    for (const [path, owner] of this.#macByPath) {
      if (owner !== mac) continue
      await edit(path, async (text, file) => {
        const filled = fillHostsFile(text, this.#addressesOf)
        const { bytesWritten } = await file.write(filled, 0, 'latin1')
        if (bytesWritten < filled.length) throw new Error(`cannot write all of ${path}`)
        await file.truncate(filled.length)
      })
    }
  }

  async setSearchOrder(project: string, order: SearchOrder): Promise<void> {
    if (this.#searchOrders.get(project) === order) return
    for (const path of await this.#find(`compose-${project}.`, /\.resolv$/))
      await edit(
        path,
        async (text, file) => void (await file.write(reorderSearchLine(text, order) ?? '', 0)),
      )
    this.#searchOrders.set(project, order)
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
async function edit(
  path: string,
  change: (text: string, file: FileHandle) => Promise<void>,
): Promise<void> {
  await using file = await openForWriting(path).catch(() => undefined)
  if (!file) return
  const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(fileBytesMax))
  if (bytesRead < fileBytesMax) await change(buffer.toString('latin1', 0, bytesRead), file)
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
