/**
 * Replaces a small file atomically, so that a crash leaves either the old or the new contents. Can reserve disk space
 * in advance, so that the file can be written on a full disk.
 */

import { randomBytes } from 'node:crypto'
import { readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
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

  /**
   * `reservedSpace` is space set aside in case the disk fills up. If a write fails, the space is freed and the write is
   * retried once.
   */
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
      if (!this.#reservedSpace) throw error
      await this.#reservedSpace.release()
      await replaceFile(this.#location, contents)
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

/** A placeholder file that is deleted when the disk is full, to make room for essential writes. */
export class ReservedDiskSpace {
  readonly #path: string
  #isReserved = false

  constructor(directory: string) {
    this.#path = join(directory, 'reserve')
  }

  /**
   * Reserves disk space by writing a filler file. If the disk is full, nothing is reserved and the caller can retry
   * later.
   */
  async reserve(): Promise<void> {
    if (this.#isReserved) return
    const before = await stat(this.#path).catch(() => undefined)
    try {
      // Write random bytes, because some file systems store zeros without allocating space.
      if (before?.size !== reservedSpaceBytes)
        await writeFile(this.#path, randomBytes(reservedSpaceBytes), { mode: 0o600 })
      this.#isReserved = true
    } catch {
      await this.release()
    }
  }

  async release(): Promise<void> {
    this.#isReserved = false
    await removeIgnoringErrors(this.#path)
  }
}
