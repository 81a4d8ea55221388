/**
 * Replaces a small file atomically, so that a crash leaves the old contents or the new. Can reserve space for when the
 * disk is full.
 */

import { randomBytes } from 'node:crypto'
import { link, open, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { sharedRun } from '../../ports/shared-run.ts'
import { codeOf } from '../../ports/thrown.ts'
import { writerOf } from './state-files.ts'
import { unreadable, unwritable } from './store-error.ts'

export class DurableFile {
  readonly #place: FileLocation
  readonly #reserve: Reserve | undefined
  #encodeNewest: () => Uint8Array = () => new Uint8Array()
  readonly #writeNewest = sharedRun(() => this.#write(this.#encodeNewest()))

  /** `reserve` is disk space that is released to retry a failed write. */
  constructor(place: FileLocation, reserve?: Reserve) {
    this.#place = place
    this.#reserve = reserve
  }

  /** Resolves once these or newer contents would survive a power cut. Rejects with a StoreError. */
  replace(encode: () => Uint8Array): Promise<void> {
    this.#encodeNewest = encode
    return this.#writeNewest()
  }

  async #write(contents: Uint8Array): Promise<void> {
    try {
      await replaceFile(this.#place, contents)
    } catch (error) {
      if (!this.#reserve) throw error
      await this.#reserve.giveUp()
      await replaceFile(this.#place, contents)
    }
    await this.#reserve?.make()
  }
}

export interface FileLocation {
  readonly directory: string
  readonly name: string
}

export const pathOf = (place: FileLocation): string => join(place.directory, place.name)

/** Returns undefined if the file does not exist. Rejects with a StoreError. */
export const readPresent = (place: FileLocation): Promise<Buffer | undefined> =>
  ifPresent(pathOf(place), (path) => readFile(path))

/** Creates a complete file durably. Returns false if it exists. */
export async function createFile(place: FileLocation, contents: Uint8Array): Promise<boolean> {
  const temporary = temporaryOf(place)
  try {
    await writeDurably(temporary, contents)
    await link(temporary, pathOf(place))
    await rm(temporary)
    await syncDirectory(place.directory)
    return true
  } catch (thrown) {
    // ENOENT: a faster process has removed our temporary file.
    const isSecond = ['EEXIST', 'ENOENT'].includes(codeOf(thrown))
    await discard(temporary)
    if (isSecond && (await readPresent(place))) return false
    throw unwritable(pathOf(place), thrown)
  }
}

/** Removes temporary files of dead processes. */
export async function removeLeftovers(directory: string): Promise<void> {
  for (const name of await namesIn(directory)) {
    const writer = writerOf(name)
    if (writer && !isRunning(writer)) await discard(join(directory, name))
  }
}

/** Lists a directory. A missing directory counts as empty. Rejects with a StoreError. */
export const namesIn = async (directory: string): Promise<readonly string[]> =>
  (await ifPresent(directory, (path) => readdir(path))) ?? []

const ifPresent = <T>(path: string, read: (path: string) => Promise<T>): Promise<T | undefined> =>
  read(path).catch((thrown) => {
    if (codeOf(thrown) === 'ENOENT') return undefined
    throw unreadable(path, thrown)
  })

export async function syncDirectory(directory: string): Promise<void> {
  await using handle = await open(directory, 'r')
  await handle.sync()
}

async function replaceFile(place: FileLocation, contents: Uint8Array): Promise<void> {
  const temporary = temporaryOf(place)
  try {
    await writeDurably(temporary, contents)
    await rename(temporary, pathOf(place))
    await syncDirectory(place.directory)
  } catch (thrown) {
    await discard(temporary)
    throw unwritable(pathOf(place), thrown)
  }
}

async function writeDurably(path: string, contents: Uint8Array): Promise<void> {
  await using handle = await open(path, 'wx', 0o600)
  await handle.writeFile(contents)
  await handle.datasync()
}

// Returns a temporary path for a file. It has a random part, because two agents in different containers may share both
// the directory and their pid.
export const temporaryOf = (place: FileLocation): string =>
  `${pathOf(place)}.${randomBytes(4).toString('hex')}.${process.pid}.tmp`

/** Removes a file and ignores errors. A leftover temporary file is removed at a later start. */
const discard = (path: string): Promise<void> => rm(path, { force: true }).catch(() => undefined)

/**
 * Whether a temporary file's writer is still running. Our own pid counts as dead: we have written nothing yet, and in a
 * container the previous agent had the same pid.
 */
function isRunning(pid: number): boolean {
  if (pid === process.pid) return false
  try {
    return process.kill(pid, 0)
  } catch (thrown) {
    return codeOf(thrown) === 'EPERM'
  }
}

/** Twice the maximum size of a node's own state. */
const reserveBytes = 262_144

/** A placeholder file that is deleted when the disk is full, to make room for essential writes. */
export class Reserve {
  readonly #path: string
  #isThere = false

  constructor(directory: string) {
    this.#path = join(directory, 'reserve')
  }

  /** Creates the placeholder file. If there is no space, does nothing, and can be called again later. */
  async make(): Promise<void> {
    if (this.#isThere) return
    const before = await stat(this.#path).catch(() => undefined)
    try {
      // Write random bytes, because some file systems store zeros without allocating space.
      if (before?.size !== reserveBytes)
        await writeFile(this.#path, randomBytes(reserveBytes), { mode: 0o600 })
      this.#isThere = true
    } catch {
      await this.giveUp()
    }
  }

  async giveUp(): Promise<void> {
    this.#isThere = false
    await discard(this.#path)
  }
}
