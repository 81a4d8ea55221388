/** The kinds of change that the journal records. undo.ts and packaging/debian/undo-journal.sh undo each of them. */

import { hash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import type { StepAction, StepWork } from '../step-reporter.ts'

/** The parts of a host that commands change, in the order in which their changes are undone. */
export const areaNames = [
  'networks',
  'service',
  'plugins',
  'agent',
  'kernel',
  'firewall',
  'settings',
] as const

export type AreaName = (typeof areaNames)[number]

/** At most four fields each: the purge of 0.5.0 would take a fifth for a command. */
export const fieldsByKind = {
  file: ['path', 'sha256'],
  line: ['path', 'text'],
  directory: ['path'],
  ufw: ['rule'],
  firewalld: ['scope', 'type', 'name', 'item'],
  network: ['runtime', 'socket', 'name', 'driver'],
  routes: ['family', 'protocol', 'table'],
  link: ['name'],
  'bridge-flags': ['name'],
  rules: ['protocol'],
  forwarding: ['family'],
  note: ['text'],
} as const

export type Kind = keyof typeof fieldsByKind

/** `subject` labels the printed step, and is not stored. */
export type Entry<Of extends Kind = Kind> = {
  [K in Of]: { readonly kind: K; readonly subject?: string } & Readonly<
    Record<(typeof fieldsByKind)[K][number], string>
  >
}[Of]

export type JournalEntry = Entry & { readonly area: AreaName }

export interface Change {
  readonly subject: string
  readonly action: StepAction
  readonly run: StepWork
  /** The journal entries for this change, in undo order. */
  readonly entries?: readonly Entry[]
}

/** A journal entry, or a step that only the program can run. Such a step is never stored. */
export type Undo = Entry | Change

export const isEntry = (undo: Undo): undo is Entry => 'kind' in undo

export const keyOf = (entry: Entry): string =>
  [entry.kind, ...fieldsByKind[entry.kind].map((field) => Reflect.get(entry, field))].join('\t')

export const fileEntry = (path: string, contents: string | Buffer): Entry<'file'> => ({
  kind: 'file',
  path,
  sha256: hash('sha256', contents),
})

/** Lists the directories that `mkdir -p path` would create, the innermost first. */
export const entriesForNewDirectories = (path: string): Entry[] =>
  existsSync(path) ? [] : [{ kind: 'directory', path }, ...entriesForNewDirectories(dirname(path))]
