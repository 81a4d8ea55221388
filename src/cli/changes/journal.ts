/** Makes and undoes changes, and keeps the journal of those that are still to be undone. */

import { execFile } from 'node:child_process'
import { environmentForChildPrograms } from '../../adapters/firewall/program.ts'
import type { StepReporter } from '../step-reporter.ts'
import type { AreaName, Change, Undo } from './change.ts'
import type { JournalEntry, JournalFile } from './journal-file.ts'

/** Runs a shell line, and returns the reason if it fails. */
export type Shell = (line: string) => Promise<string | undefined>

export class Journal {
  readonly #file: JournalFile
  readonly #steps: StepReporter
  readonly #shell: Shell

  constructor(file: JournalFile, steps: StepReporter, shell: Shell = runShellLine) {
    this.#file = steps.isDryRun ? copyInMemory(file) : file
    this.#steps = steps
    this.#shell = shell
  }

  async list(area: AreaName): Promise<Undo[]> {
    return (await this.#file.read()).filter((entry) => entry.area === area)
  }

  /** The latest entries are undone first. An entry that is recorded again keeps its place. */
  async record(area: AreaName, undos: readonly Undo[]): Promise<void> {
    const known = new Set((await this.list(area)).map(({ id }) => id))
    const added = distinctById(undos).filter(({ id }) => !known.has(id))
    if (added.length === 0) return
    const entries = added.map((undo) => ({ ...undo, area }))
    await this.#file.write([...entries, ...(await this.#file.read())])
  }

  /** Records each change before it makes it, so that an interruption leaves nothing that the journal does not know. */
  async apply(area: AreaName, changes: readonly Change[]): Promise<void> {
    for (const { subject, action, run, undo = [] } of changes) {
      await this.record(area, undo)
      try {
        await this.#steps.perform(subject, action, run)
      } catch (thrown) {
        for (const each of undo) if (!(await this.#isDue(each))) await this.#forget(area, each)
        throw thrown
      }
    }
  }

  /** Returns false if a command has failed. Its entry then stays in the journal for the next attempt. */
  async undo(area: AreaName, undos: readonly Undo[]): Promise<boolean> {
    let hasSucceeded = true
    for (const undo of distinctById(undos))
      if (!(await this.#isDue(undo)) || (await this.#perform(undo))) await this.#forget(area, undo)
      else hasSucceeded = false
    return hasSucceeded
  }

  async #perform({ subject, action, command = 'true', run }: Undo): Promise<boolean> {
    const runCommand = async () => {
      const reason = await this.#shell(command)
      if (reason !== undefined) throw new UndoError(reason)
    }
    try {
      await this.#steps.perform(subject, action, run ?? runCommand)
      return true
    } catch (thrown) {
      if (!(thrown instanceof UndoError)) throw thrown
      this.#steps.print('warning', `cannot ${action.join(' ')} (${thrown.message})`)
      return false
    }
  }

  async #isDue({ check, isFound }: Undo): Promise<boolean> {
    return isFound || check === undefined || (await this.#shell(check)) === undefined
  }

  async #forget(area: AreaName, { id }: Undo): Promise<void> {
    const entries = await this.#file.read()
    const rest = entries.filter((entry) => entry.area !== area || entry.id !== id)
    if (rest.length < entries.length) await this.#file.write(rest)
  }
}

/** A failure to undo one change, which does not keep the others from being undone. */
export class UndoError extends Error {}

export const distinctById = (undos: readonly Undo[]): Undo[] =>
  undos.filter(({ id }, at) => undos.findIndex((each) => each.id === id) === at)

/** Docker waits for a missing IPAM driver, 15 s for each address and subnet. */
const shellTimeoutMs = 90_000

export const runShellLine: Shell = (line) =>
  new Promise((resolve) => {
    const options = { env: environmentForChildPrograms, timeout: shellTimeoutMs }
    const child = execFile('sh', ['-c', line], options, (error, stdout, stderr) => {
      // Docker ends its errors with the exit code.
      const lines = (stderr.trim() || stdout.trim()).split('\n')
      const last = lines.findLast((each) => !each.startsWith('exit status'))
      resolve(error ? last || `exit code ${error.code ?? error.signal}` : undefined)
    })
    child.stdin?.end()
  })

function copyInMemory(file: JournalFile): JournalFile {
  let copy: readonly JournalEntry[] | undefined
  return {
    read: async () => copy ?? file.read(),
    async write(entries) {
      copy = entries
    },
  }
}
