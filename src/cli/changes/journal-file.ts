/**
 * Reads and writes the journal's file, which packaging/debian/undo-journal.sh reads too. A line has a checksum, an area
 * and a kind with spaces between them, and then each field after a tab.
 *
 * The file is not in the state directory, because undoing it takes privileges that the agent lacks.
 */

import { hash } from 'node:crypto'
import { mkdir, rm, rmdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { draftPathOf, replaceFileAtomically } from '../../adapters/host/atomic-file.ts'
import { readFormerFormats } from '../../migrations/journal.ts'
import { CommandError, readRootsFile, wrapWriteErrors } from '../session.ts'
import { areaNames, fieldsByKind, type JournalEntry, keyOf } from './entry.ts'

export interface JournalContents {
  readonly entries: readonly JournalEntry[]
  /** Comments and damaged lines, which stay in the file. */
  readonly otherLines: readonly string[]
}

export interface JournalFile {
  readonly path: string
  /** `isConverted` is true if some of it is still stored in a former format. */
  read(): Promise<JournalContents & { readonly isConverted?: boolean }>
  write(contents: JournalContents): Promise<void>
}

export function journalFileAt(path: string, protocol: number): JournalFile {
  let migratedFiles: readonly string[] = []
  return {
    path,
    async read() {
      const { entries, otherLines } = parseJournal(await readRootsFile(path))
      const former = await readFormerFormats(otherLines, path, protocol)
      migratedFiles = former.files
      return {
        entries: [...entries, ...former.entries],
        otherLines: former.otherLines,
        isConverted: former.otherLines.length < otherLines.length || former.files.length > 0,
      }
    },
    async write(contents) {
      const text = formatJournal(contents)
      await wrapWriteErrors(path, async () => {
        if (text !== '') {
          await mkdir(dirname(path), { recursive: true, mode: 0o700 })
          await replaceFileAtomically(path, text, 0o600, draftPathOf(path))
        }
        for (const each of [...migratedFiles, ...(text === '' ? [draftPathOf(path), path] : [])])
          await rm(each, { force: true })
        // The directory stays if it has any file.
        await rmdir(dirname(path)).catch(() => undefined)
      })
    },
  }
}

export const formatJournal = ({ entries, otherLines }: JournalContents): string =>
  entries
    .toSorted((a, b) => areaNames.indexOf(a.area) - areaNames.indexOf(b.area))
    .map(formatLine)
    .concat(otherLines)
    .map((line) => `${line}\n`)
    .join('')

export function parseJournal(text: string): JournalContents {
  const lines = text.replace(/^\uFEFF/, '').match(/[^\r\n]+/g) ?? []
  return {
    entries: lines.flatMap((line) => parseLine(line) ?? []),
    otherLines: lines.filter((line) => line.trim() !== '' && !parseLine(line)),
  }
}

function formatLine(entry: JournalEntry): string {
  const body = `${entry.area} ${keyOf(entry)}`
  const line = `${checksumOf(body)} ${body}`
  if (parseLine(line)) return line
  const cause = `the journal cannot hold ${JSON.stringify(keyOf(entry))}`
  throw new CommandError('usage', `${cause}: choose a name without tabs and line breaks`)
}

/** A shell takes two tabs for one, so no field may be empty. */
function parseLine(line: string): JournalEntry | undefined {
  const [, checksum, body = '', name, kind, rest = ''] =
    /^(\w+) ((\w+) ([\w-]+)((?:\t[^\t\r\n]+)+))$/.exec(line) ?? []
  const area = areaNames.find((each) => each === name)
  const fields = Object.entries(fieldsByKind).find(([each]) => each === kind)?.[1]
  const values = rest.split('\t').slice(1)
  if (checksum !== checksumOf(body) || !area || fields?.length !== values.length) return undefined
  return {
    area,
    kind,
    ...Object.fromEntries(fields.map((f, at) => [f, values[at]])),
  } as JournalEntry
}

const checksumOf = (body: string): string => hash('sha256', body).slice(0, 12)
