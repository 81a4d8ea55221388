/**
 * Reads and writes the journal's file, which packaging/debian/postrm reads too. It has one entry on each line, with
 * tabs between the fields, in the order in which to undo them.
 *
 * The file is not in the state directory, because its commands run with privileges that the agent lacks.
 */

import { mkdir, readFile, rm, rmdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { defaultSettingsPath } from '../service.ts'
import { CommandError, wrapWriteErrors } from '../session.ts'
import { temporaryFilePathOf } from '../settings-file.ts'
import { isStepVerb } from '../step-reporter.ts'
import { type AreaName, areaNames, type Undo } from './change.ts'

export interface JournalEntry extends Undo {
  readonly area: AreaName
}

export interface JournalFile {
  read(): Promise<readonly JournalEntry[]>
  write(entries: readonly JournalEntry[]): Promise<void>
}

/** The name of the main agent's journal depends on no setting. Any other agent of the host has a protocol of its own. */
export const journalPathOf = (agent: { isMainAgent: boolean; protocol: number }): string =>
  join(dirname(defaultSettingsPath), agent.isMainAgent ? 'journal' : `journal-${agent.protocol}`)

export const journalFileAt = (path: string): JournalFile => ({
  read: async () => parseJournal(await readRootsFile(path), path),
  async write(entries) {
    const text = formatJournal(entries)
    await wrapWriteErrors(path, async () => {
      const draft = temporaryFilePathOf(path)
      if (text !== '') {
        await mkdir(dirname(path), { recursive: true, mode: 0o700 })
        return replaceFileAtomically(path, text, 0o600, draft)
      }
      for (const each of [draft, path]) await rm(each, { force: true })
      // The directory stays if it has settings.
      await rmdir(dirname(path)).catch(() => undefined)
    })
  },
})

/** Returns no text if the file is missing, or if another user runs an agent of their own. */
export const readRootsFile = (path: string): Promise<string> =>
  readFile(path, 'utf8').catch((thrown) => {
    const code = errorCodeOf(thrown)
    if (code === 'ENOENT' || process.getuid?.() !== 0) return ''
    throw new CommandError('unreadable', `cannot read ${path} (${code}): check its disk`)
  })

/** Leaves out the entries that have no command. A shell takes two tabs for one, so no field may be empty. */
export function formatJournal(entries: readonly JournalEntry[]): string {
  return entries
    .toSorted((a, b) => areaNames.indexOf(a.area) - areaNames.indexOf(b.area))
    .flatMap(({ area, id, subject, action, check = 'true', command }) =>
      command === undefined ? [] : formatLine([area, id, subject, ...action, check, command]),
    )
    .join('')
}

function formatLine(fields: readonly string[]): string {
  const wrong = fields.find((field) => /[\t\r\n]/.test(field))
  if (wrong === undefined) return `${fields.join('\t')}\n`
  const cause = `the journal cannot hold ${JSON.stringify(wrong)}`
  throw new CommandError('usage', `${cause}: choose a name without tabs and line breaks`)
}

export function parseJournal(text: string, path: string): JournalEntry[] {
  return text.split(/\r?\n/).flatMap((line, at): JournalEntry[] => {
    if (line.trim() === '') return []
    const [name, id = '', subject = '', verb = '', object = '', check = '', command] =
      line.split('\t')
    const area = areaNames.find((each) => each === name)
    if (area && isStepVerb(verb) && command)
      return [{ area, id, subject, action: [verb, object], check, command }]
    throw new CommandError(
      'unreadable',
      `line ${at + 1} of ${path} is damaged, or from a later version: undo its change by hand, and delete the line`,
    )
  })
}
