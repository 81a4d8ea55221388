/** Describes a change that a command makes to the host, and how to undo it. */

import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { quoteShellWord } from '../../core/text/shell-word.ts'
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

export interface Change {
  readonly subject: string
  readonly action: StepAction
  readonly run: StepWork
  readonly undo?: readonly Undo[]
}

/** All of this but `isFound` and `run` is stored in the journal. */
export interface Undo {
  readonly id: string
  readonly subject: string
  readonly action: StepAction
  /** A shell line that succeeds while there is something to undo. By default, there always is. */
  readonly check?: string
  /** A shell line that needs neither starling nor its settings. */
  readonly command?: string
  /** True if starling has just seen the thing, and so need not run `check`. */
  readonly isFound?: true
  /** What starling does in place of `command`. */
  readonly run?: StepWork
}

export const shellLine = (...words: readonly string[]): string =>
  words.map(quoteShellWord).join(' ')

/** The image has no `grep`. */
export const checkThatPrints = (line: string): string => `test -n "$(${line})"`

/** The `command` of what only starling can undo, or what `apt purge` must leave to the operator. */
export const commandThatOnlySays = (text: string): string => shellLine('echo', `starling: ${text}`)

export const removalOfFiles = (subject: string, paths: readonly string[]): Undo => ({
  id: `files ${paths.join(' ')}`,
  subject,
  action: ['remove', paths.join(' and ')],
  check: paths.map((path) => shellLine('test', '-e', path)).join(' || '),
  command: shellLine('rm', '-rf', ...paths),
})

/** Undoes `mkdir -p directory`, as far as the directories are empty by then. Call it before they are created. */
export function removalOfNewDirectories(subject: string, directory: string): Undo[] {
  if (existsSync(directory)) return []
  const removal: Undo = {
    id: `directory ${directory}`,
    subject,
    action: ['remove', directory],
    check: checkThatPrints(shellLine('find', directory, '-maxdepth', '0', '-type', 'd', '-empty')),
    command: shellLine('rmdir', directory),
  }
  return [removal, ...removalOfNewDirectories(subject, dirname(directory))]
}
