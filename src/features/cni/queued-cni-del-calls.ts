/**
 * Executes the CNI DEL calls that no agent answered at the time. The plugin queued each call as a file, which is
 * removed once the call has been executed.
 */

import { readdirSync, statSync } from 'node:fs'
import { readdir, readFile, rename, stat, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { ignoreMissingFile } from '../../ports/errors.ts'
import { cniCallBytesMax } from './wire/call.ts'

export class QueuedCniDelCalls {
  readonly #directory: string
  readonly #execute: (body: Buffer) => Promise<string | undefined>
  readonly #executeAll = coalesceRuns(() => this.#executeQueuedFiles())

  /**
   * `execute` runs one CNI DEL call. It resolves with undefined when the call is done, or with the container
   * interface's key if the call must be retried later.
   */
  constructor(directory: string, execute: (body: Buffer) => Promise<string | undefined>) {
    this.#directory = directory
    this.#execute = execute
  }

  /**
   * Executes all DELs that are queued now. Resolves with the keys of the container interfaces whose DEL must be retried
   * later. Rejects if the directory cannot be read.
   */
  async drain(): Promise<ReadonlySet<string>> {
    // Return at once if the queue directory is empty. No queued DEL can still be running then, because a DEL's file is
    // removed only after the DEL has finished.
    if (isMissingOrEmpty(this.#directory)) return noKeys
    // If a pass over the queue is already running, it may have missed the newest files. `#executeAll` therefore waits
    // for a fresh pass.
    return this.#executeAll()
  }

  async #executeQueuedFiles(): Promise<ReadonlySet<string>> {
    const names = (await readdir(this.#directory).catch(ignoreMissingFile)) ?? []
    // Run the queued CNI DEL commands concurrently, so that their disk writes are batched.
    const left = await Promise.all(
      names.map((name) =>
        name.startsWith('.') ? this.#removeStaleTempFile(name) : this.#executeQueuedFile(name),
      ),
    )
    return new Set(left.filter((key) => key !== undefined))
  }

  /**
   * Executes one queued DEL. The file is renamed first, because the plugin may queue another DEL under the original
   * name while we work. Deleting our file at the end must not delete the new DEL.
   */
  async #executeQueuedFile(name: string): Promise<string | undefined> {
    const taken = name.endsWith(inProgressSuffix) ? name : `${name}${inProgressSuffix}`
    if (taken !== name) await rename(join(this.#directory, name), join(this.#directory, taken))
    const path = join(this.#directory, taken)
    const { size } = await stat(path)
    const retryKey = size > cniCallBytesMax ? undefined : await this.#execute(await readFile(path))
    if (retryKey === undefined) await unlink(path)
    return retryKey
  }

  /**
   * Removes a temporary file that a killed plugin left behind. A recent file is kept, because a plugin may still be
   * writing it.
   */
  async #removeStaleTempFile(name: string): Promise<undefined> {
    const path = join(this.#directory, name)
    const stats = await stat(path).catch(ignoreMissingFile)
    if (stats && Date.now() - stats.mtimeMs > staleTempFileAgeMs)
      await unlink(path).catch(ignoreMissingFile)
    return undefined
  }
}

const noKeys: ReadonlySet<string> = new Set()

/**
 * True if the queue directory is missing or empty. Synchronous I/O is fast enough here, because the directory sits
 * next to the agent's sockets, normally on tmpfs.
 */
const isMissingOrEmpty = (directory: string): boolean =>
  !statSync(directory, { throwIfNoEntry: false }) || readdirSync(directory).length === 0

const inProgressSuffix = '.taken'
const staleTempFileAgeMs = 60_000
