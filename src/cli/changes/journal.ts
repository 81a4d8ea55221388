/** Makes and undoes changes, and keeps the journal of those that are still to be undone. */

import { existsSync } from 'node:fs'
import { isFileAsWritten } from '../../adapters/host/own-files.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { StepReporter } from '../step-reporter.ts'
import {
  type AreaName,
  type Change,
  type Entry,
  isEntry,
  type JournalEntry,
  keyOf,
  type Undo,
} from './entry.ts'
import type { JournalContents, JournalFile } from './journal-file.ts'

/** Returns the change that undoes an entry, or undefined if the host has nothing of it. */
export type UndoPlanner = (entry: Entry) => Promise<Change | undefined>

export class Journal {
  /** True once something could not be undone, or a line could not be read. A warning has named each. */
  hasFailed = false
  hasDamage = false
  /** Why the file still lists changes that have been undone. */
  writeFailure: string | undefined
  readonly #file: JournalFile
  readonly #steps: StepReporter
  #contents: JournalContents | undefined

  constructor(file: JournalFile, steps: StepReporter) {
    this.#file = file
    this.#steps = steps
  }

  async list(area: AreaName): Promise<JournalEntry[]> {
    return (await this.#read()).entries.filter((entry) => entry.area === area)
  }

  /** The latest entries are undone first. An entry that is recorded again keeps its place. */
  async record(area: AreaName, entries: readonly Entry[]): Promise<void> {
    const known = new Set((await this.list(area)).map(keyOf))
    const added = entries.flatMap((entry) => (known.has(keyOf(entry)) ? [] : { ...entry, area }))
    const { entries: present, otherLines } = await this.#read()
    if (added.length > 0) await this.#write({ entries: [...added, ...present], otherLines })
  }

  /** Records each change before it makes it, so that an interruption leaves nothing that the journal does not know. */
  async apply(area: AreaName, changes: readonly Change[], plan: UndoPlanner): Promise<void> {
    for (const { subject, action, run, entries = [] } of changes) {
      await this.record(area, entries)
      await this.#steps.perform(subject, action, run).catch(async (thrown) => {
        for (const each of entries) if (!(await plan(each).catch(Boolean))) await this.forget(each)
        throw thrown
      })
    }
  }

  /** Goes on after a failure, whose entry stays in the journal for the next attempt. */
  async undo(undos: readonly Undo[], plan: UndoPlanner): Promise<void> {
    // After an interrupted write, a file has two entries.
    const files = undos.filter(isEntry).filter((entry) => entry.kind === 'file')
    for (const [path, versions] of Map.groupBy(files, (file) => file.path))
      if (existsSync(path) && !versions.some(isFileAsWritten))
        this.#steps.print('warning', `kept ${path}, which you have written or changed`)
    for (const undo of distinct(undos)) {
      let what = isEntry(undo) ? `undo ${keyOf(undo).replaceAll('\t', ' ')}` : ''
      try {
        const change = isEntry(undo) ? await plan(undo) : undo
        what = change?.action.join(' ') ?? what
        if (change) await this.#steps.perform(change.subject, change.action, change.run)
        if (isEntry(undo)) await this.forget(undo)
      } catch (thrown) {
        this.warn(`cannot ${what} (${errorMessageOf(thrown)})`)
      }
    }
  }

  /** A full disk must not stop an undo. The next write that succeeds catches up. */
  async forget(entry: Entry): Promise<void> {
    const { entries, otherLines } = await this.#read()
    const rest = { entries: entries.filter((each) => keyOf(each) !== keyOf(entry)), otherLines }
    if (rest.entries.length === entries.length) return
    this.#contents = rest
    await this.#write(rest).catch((thrown) => {
      this.writeFailure = errorMessageOf(thrown)
    })
  }

  warn(text: string): void {
    this.hasFailed = true
    this.#steps.print('warning', text)
  }

  async #read(): Promise<JournalContents> {
    if (this.#contents) return this.#contents
    const stored = await this.#file.read()
    this.#contents = stored
    // The next write stores the conversion too.
    if (stored.isConverted) await this.#write(stored).catch(() => undefined)
    const damaged = this.#contents.otherLines.filter((line) => !line.startsWith('#'))
    this.hasDamage = damaged.length > 0
    for (const line of damaged.map((each) => each.slice(0, 200).replaceAll('\t', ' ')))
      this.#steps.print('warning', `ignored a damaged line of ${this.#file.path}: ${line}`)
    return this.#contents
  }

  async #write(contents: JournalContents): Promise<void> {
    if (!this.#steps.isDryRun) await this.#file.write(contents)
    this.#contents = contents
    this.writeFailure = undefined
  }
}

/** Removes duplicate entries, and keeps the first of each. */
export const distinct = <T extends Undo>(undos: readonly T[]): T[] =>
  [...Map.groupBy(undos, (each) => (isEntry(each) ? keyOf(each) : each)).values()].flatMap((same) =>
    same.slice(0, 1),
  )
