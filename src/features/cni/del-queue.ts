/** Executes the DELs that no agent answered. The plugin stored each in a file, which is removed afterwards. */

import { readdirSync, statSync } from 'node:fs'
import { readdir, readFile, rename, stat, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { sharedRun } from '../../ports/shared-run.ts'
import { unlessAbsent } from '../../ports/thrown.ts'
import { callBytesMax } from './wire/call.ts'

export class DelQueue {
  readonly #directory: string
  readonly #execute: (body: Buffer) => Promise<string | undefined>
  readonly #executeAll = sharedRun(() => this.#all())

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
    // The usual case, checked synchronously because that is faster. A file stays until its DEL is done.
    if (isEmpty(this.#directory)) return nothing
    // A caller that comes during a read may know of newer files, so it waits for another one.
    return this.#executeAll()
  }

  async #all(): Promise<ReadonlySet<string>> {
    const names = (await readdir(this.#directory).catch(unlessAbsent)) ?? []
    // All at once, so that they share writes to the disk.
    const left = await Promise.all(
      names.map((name) => (name.startsWith('.') ? this.#sweep(name) : this.#one(name))),
    )
    return new Set(left.filter((key) => key !== undefined))
  }

  /**
   * The plugin may replace the file with a newer DEL at any time. It is therefore renamed first, so that only the
   * executed one is removed.
   */
  async #one(name: string): Promise<string | undefined> {
    const taken = name.endsWith(takenSuffix) ? name : `${name}${takenSuffix}`
    if (taken !== name) await rename(join(this.#directory, name), join(this.#directory, taken))
    const path = join(this.#directory, taken)
    const { size } = await stat(path)
    const later = size > callBytesMax ? undefined : await this.#execute(await readFile(path))
    if (later === undefined) await unlink(path)
    return later
  }

  /** Removes incomplete files of killed plugins. */
  async #sweep(name: string): Promise<undefined> {
    const path = join(this.#directory, name)
    const stats = await stat(path).catch(unlessAbsent)
    if (stats && Date.now() - stats.mtimeMs > leftAfterMs) await unlink(path).catch(unlessAbsent)
    return undefined
  }
}

const nothing: ReadonlySet<string> = new Set()

/** Fast enough, because the directory is next to the sockets and thus normally in memory. */
const isEmpty = (directory: string): boolean =>
  !statSync(directory, { throwIfNoEntry: false }) || readdirSync(directory).length === 0

const takenSuffix = '.taken'
const leftAfterMs = 60_000
