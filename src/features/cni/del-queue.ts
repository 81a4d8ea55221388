/** Executes the DELs that no agent answered. The plugin stored each in a file, which is removed afterwards. */

import { readdirSync, statSync } from 'node:fs'
import { readdir, readFile, rename, stat, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { ignoreMissingFile } from '../../ports/errors.ts'
import { cniCallBytesMax } from './wire/call.ts'

export class CniDelQueue {
  readonly #directory: string
  readonly #execute: (body: Buffer) => Promise<string | undefined>
  readonly #executeAll = coalesceRuns(() => this.#all())

  /** `execute` resolves with a key if the DEL must be tried again later. */
  constructor(directory: string, execute: (body: Buffer) => Promise<string | undefined>) {
    this.#directory = directory
    this.#execute = execute
  }

  /**
   * Executes all files that exist now. Resolves with the keys of those that must be tried again later. Rejects if the
   * directory cannot be read.
   */
  async drain(): Promise<ReadonlySet<string>> {
    // Fast path for an empty queue. A DEL that is still running keeps its file, so the queue does not look empty then.
    if (isEmpty(this.#directory)) return nothing
    // A caller that arrives during a run waits for the next run, because the current run may have missed newer files.
    return this.#executeAll()
  }

  async #all(): Promise<ReadonlySet<string>> {
    const names = (await readdir(this.#directory).catch(ignoreMissingFile)) ?? []
    // Run the DELs concurrently, so that their disk writes are batched.
    const left = await Promise.all(
      names.map((name) => (name.startsWith('.') ? this.#sweep(name) : this.#one(name))),
    )
    return new Set(left.filter((key) => key !== undefined))
  }

  /**
   * Executes one queued DEL. Renames its file first, because the plugin may write a newer DEL under the same name,
   * which must survive.
   */
  async #one(name: string): Promise<string | undefined> {
    const taken = name.endsWith(takenSuffix) ? name : `${name}${takenSuffix}`
    if (taken !== name) await rename(join(this.#directory, name), join(this.#directory, taken))
    const path = join(this.#directory, taken)
    const { size } = await stat(path)
    const later = size > cniCallBytesMax ? undefined : await this.#execute(await readFile(path))
    if (later === undefined) await unlink(path)
    return later
  }

  /** Removes incomplete files of killed plugins. */
  async #sweep(name: string): Promise<undefined> {
    const path = join(this.#directory, name)
    const stats = await stat(path).catch(ignoreMissingFile)
    if (stats && Date.now() - stats.mtimeMs > leftAfterMs)
      await unlink(path).catch(ignoreMissingFile)
    return undefined
  }
}

const nothing: ReadonlySet<string> = new Set()

/** A synchronous check is fast enough, because the directory is next to the sockets and so normally on tmpfs. */
const isEmpty = (directory: string): boolean =>
  !statSync(directory, { throwIfNoEntry: false }) || readdirSync(directory).length === 0

const takenSuffix = '.taken'
const leftAfterMs = 60_000
