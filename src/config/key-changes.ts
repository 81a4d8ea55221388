/**
 * Reads and writes the history file that lists a host's recent cluster key rotations.
 *
 * The history is written before the key file, and a rotation counts only once the key file holds the new key. A crash
 * between the two writes therefore leaves the host with its old key.
 */

import { existsSync, lstatSync, realpathSync } from 'node:fs'
import { historyBesideLinkOf } from '../migrations/key-history.ts'
import { type AppliedKeyChange, encodeKeyChange, parseKeyChange } from '../wire/cluster-key.ts'
import { decodeLines } from '../wire/files/text.ts'
import type { KeyHistory } from '../wire/key-history.ts'
import { readBytesOrProblem, readKeyFile } from './file.ts'
import type { ConfigProblem } from './source.ts'

/** The history lies beside the file that holds the key, which is the target if `keyFile` is a symbolic link. */
export const keyChangesFileOf = (keyFile: string): string =>
  `${existsSync(keyFile) && lstatSync(keyFile).isSymbolicLink() ? realpathSync(keyFile) : keyFile}.changes`

/**
 * Reads the cluster key and its rotation history. `where` says where the key file was configured, for error messages.
 */
export function readKeyHistory(keyFile: string, where: string): KeyHistory | ConfigProblem {
  const key = readKeyFile(keyFile, where)
  if (typeof key !== 'string') return key
  for (const path of [keyChangesFileOf(keyFile), historyBesideLinkOf(keyFile)].filter(existsSync)) {
    const bytes = readBytesOrProblem(path, where)
    if ('mend' in bytes) return bytes
    const all = parseKeyChanges(decodeLines(bytes))
    if (!all)
      return {
        where: path,
        message: 'is damaged',
        mend: 'copy it from a host with the same key; if no host has the old key any more, remove it',
      }
    const changes = all.slice(0, all.findIndex((each) => each.key === key) + 1)
    if (changes.length > 0) return { key, changes }
  }
  return { key, changes: [] }
}

/** Formats one line per change: the previous key, a space, and the encoded key change. */
export const formatKeyChanges = (changes: readonly AppliedKeyChange[]): string[] =>
  changes.map((change) => `${change.former} ${encodeKeyChange(change)}`)

/** Parses the output of `formatKeyChanges`. Returns undefined if any line is malformed. */
export function parseKeyChanges(lines: readonly string[]): AppliedKeyChange[] | undefined {
  const changes = lines.flatMap((line) => {
    const former = /^[0-9a-f]{64}(?= )/.exec(line)?.[0]
    const change = parseKeyChange(line)
    return former && typeof change === 'object' ? { ...change, former } : []
  })
  return changes.length === lines.length ? changes : undefined
}
