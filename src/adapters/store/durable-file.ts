/**
 * Replaces a small file atomically, so that a crash leaves either the old or the new contents. Can reserve disk space
 * in advance, so that the file can be written on a full disk.
 */

import { randomBytes } from 'node:crypto'
import { appendFile, readdir, readFile, rm, stat, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { createNewFileAtomically, replaceFileAtomically } from '../host/atomic-file.ts'
import { pidFromTemporaryFileName } from './state-files.ts'
import { unreadableFileError, unwritableFileError } from './store-error.ts'

export class DurableFile {
  readonly #location: FileLocation
  readonly #reservedSpace: ReservedDiskSpace | undefined
  #encodeNewest: () => Uint8Array = () => new Uint8Array()
  readonly #writeNewest = coalesceRuns(() => this.#write(this.#encodeNewest()))

  /** `reservedSpace` is space set aside in case the disk fills up. A failed write is retried while some is left. */
  constructor(location: FileLocation, reservedSpace?: ReservedDiskSpace) {
    this.#location = location
    this.#reservedSpace = reservedSpace
  }

  /**
   * Replaces the file's contents with the result of `encode`. Overlapping calls are coalesced, and the newest wins.
   * Resolves once the write would survive a power cut. Rejects with a StoreError on failure.
   */
  replace(encode: () => Uint8Array): Promise<void> {
    this.#encodeNewest = encode
    return this.#writeNewest()
  }

  async #write(contents: Uint8Array): Promise<void> {
    try {
      await replaceFile(this.#location, contents)
    } catch (error) {
      if (!(await this.#reservedSpace?.release(contents.length))) throw error
      return this.#write(contents)
    }
    await this.#reservedSpace?.reserve()
  }
}

export interface FileLocation {
  readonly directory: string
  readonly name: string
}

export const pathOf = (location: FileLocation): string => join(location.directory, location.name)

/** Returns undefined if the file does not exist. On any other error, rejects with a StoreError. */
export const readIfPresent = (location: FileLocation): Promise<Buffer | undefined> =>
  readUnlessMissing(pathOf(location), (path) => readFile(path))

/** Creates a file atomically and durably. Returns false if the file already exists. */
export async function createStateFileIfAbsent(
  location: FileLocation,
  contents: Uint8Array,
): Promise<boolean> {
  try {
    await createNewFileAtomically(pathOf(location), contents, 0o600, temporaryPathOf(location))
    return true
  } catch (thrown) {
    // EEXIST and ENOENT can both mean that another process created the file first. We get ENOENT if that process also
    // removed our temporary file.
    const mayHaveLostRace = ['EEXIST', 'ENOENT'].includes(errorCodeOf(thrown))
    if (mayHaveLostRace && (await readIfPresent(location))) return false
    throw unwritableFileError(pathOf(location), thrown)
  }
}

/** Removes temporary files of dead processes. */
export async function removeStaleTemporaryFiles(directory: string): Promise<void> {
  for (const name of await listDirectory(directory)) {
    const writerPid = pidFromTemporaryFileName(name)
    if (writerPid && !isWriterStillRunning(writerPid))
      await removeIgnoringErrors(join(directory, name))
  }
}

/** Lists a directory. A missing directory counts as empty. On any other error, rejects with a StoreError. */
export const listDirectory = async (directory: string): Promise<readonly string[]> =>
  (await readUnlessMissing(directory, (path) => readdir(path))) ?? []

const readUnlessMissing = <T>(
  path: string,
  read: (path: string) => Promise<T>,
): Promise<T | undefined> =>
  read(path).catch((thrown) => {
    if (errorCodeOf(thrown) === 'ENOENT') return undefined
    throw unreadableFileError(path, thrown)
  })

const replaceFile = (location: FileLocation, contents: Uint8Array): Promise<void> =>
  replaceFileAtomically(pathOf(location), contents, 0o600, temporaryPathOf(location)).catch(
    (thrown) => {
      throw unwritableFileError(pathOf(location), thrown)
    },
  )

// Returns a temporary path for a file. It has a random part, because two agents in different containers may share both
// the directory and their pid.
export const temporaryPathOf = (location: FileLocation): string =>
  `${pathOf(location)}.${randomBytes(4).toString('hex')}.${process.pid}.tmp`

/** Removes a file and ignores errors. A leftover temporary file is removed at a later start. */
const removeIgnoringErrors = (path: string): Promise<void> =>
  rm(path, { force: true }).catch(() => undefined)

/**
 * True if the process that wrote a temporary file is still running. Returns false for our own pid: such a file was
 * left by a previous agent that had the same pid, as is common in containers.
 */
function isWriterStillRunning(pid: number): boolean {
  if (pid === process.pid) return false
  try {
    return process.kill(pid, 0)
  } catch (thrown) {
    return errorCodeOf(thrown) === 'EPERM'
  }
}

/**
 * The disk space to set aside for essential writes when the disk is full. It is twice the maximum size of the file
 * that holds this node's own state.
 */
const reservedSpaceBytes = 262_144

const blockBytes = 4_096

/**
 * A placeholder file that shrinks when the disk is full, to make room for essential writes. It gives up only what one
 * write needs, because the program that filled the disk takes whatever is free.
 */
export class ReservedDiskSpace {
  readonly #path: string

  constructor(directory: string) {
    this.#path = join(directory, 'reserve')
  }

  /** Grows the placeholder to its full size, or as far as the disk allows. */
  async reserve(): Promise<void> {
    const missing = reservedSpaceBytes - (await this.#size())
    if (missing <= 0) return
    // Write random bytes, because some file systems store zeros without allocating space.
    await appendFile(this.#path, randomBytes(missing), { mode: 0o600 }).catch(() => undefined)
  }

  /** Frees room for a file of `bytes`. Returns false if nothing could be freed. */
  async release(bytes: number): Promise<boolean> {
    const left = (await this.#size()) - bytes - blockBytes
    return (left > 0 ? truncate(this.#path, left) : rm(this.#path)).then(
      () => true,
      () => false,
    )
  }

  async #size(): Promise<number> {
    return (await stat(this.#path).catch(() => undefined))?.size ?? 0
  }
}
