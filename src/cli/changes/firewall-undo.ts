/** Turns the commands that close ufw and firewalld into entries of the journal. */

import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { firewalldReload } from '../../adapters/firewall/frontends/firewalld.ts'
import { formatCommandLine } from '../../adapters/firewall/frontends/plan-openings.ts'
import { ufwComment } from '../../adapters/firewall/frontends/ufw.ts'
import type { CommandLine } from '../../adapters/firewall/nft.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import { defaultSettingsPath } from '../service.ts'
import type { Host } from './area.ts'
import { type Change, commandThatOnlySays, shellLine, type Undo } from './change.ts'
import { readRootsFile } from './journal-file.ts'

export function entriesToClose(words: CommandLine): Undo[] {
  const line = formatCommandLine(words)
  if (line === reloadEntry.id) return [reloadEntry]
  const entry: Undo = {
    id: line,
    subject: 'firewall',
    action: ['run', line],
    // ufw lists some rules in other words than it was given, and does not mind deleting a rule that is missing.
    check: words[0] === 'ufw' ? 'command -v ufw' : checkThatRuleExists(words),
    command: alsoWhileStopped(line),
  }
  // Only a reload removes a zone or a policy from the running firewalld.
  const hasRuntimeCopy = words[1] === '--permanent' && !isDeletion(line)
  return [entry, ...(hasRuntimeCopy ? entriesToClose([words[0], ...words.slice(2)]) : [])]
}

/** Returns a shell line that succeeds if the firewall has the rule that `words` would delete, whoever has added it. */
export function checkThatRuleExists(words: CommandLine): string {
  if (words[0] === 'ufw') {
    const rule = words.slice(0, -ufwComment.length).filter((word) => word !== 'delete')
    return `ufw show added | sed 's/ comment .*//' | ${shellLine('grep', '-qFx', rule.join(' '))}`
  }
  const line = formatCommandLine(words)
  return alsoWhileStopped(line.replace('--remove-', '--query-').replace('--delete-', '--info-'))
}

function alsoWhileStopped(line: string): string {
  const offline = line.replace('firewall-cmd --permanent', 'firewall-offline-cmd')
  return offline === line ? line : `${line} || ${offline}`
}

export const isDeletion = (line: string): boolean => line.includes(' --delete-')

/** A reload discards runtime changes, and only starling can check that there are none. */
export const reloadEntry: Undo = {
  id: formatCommandLine(firewalldReload),
  subject: 'firewall',
  action: ['run', formatCommandLine(firewalldReload)],
  check: 'firewall-cmd --state',
  command: commandThatOnlySays("firewalld keeps starling's zones and policies until it reloads"),
}

/** Moves the list of version 0.4.0 and earlier into the journal. It has a command on each line, with tabs between words. */
export async function findFormerUndoList({ loaded, steps }: Host): Promise<Change[]> {
  const { protocol } = loaded.config
  const path = join(dirname(defaultSettingsPath), `${firewallTableName(protocol)}.firewall-undo`)
  const text = await readRootsFile(path)
  const what = `${path} with the journal`
  if (text === '' || steps.hasHandled(what)) return []
  const undo = text
    .split(/\r?\n/)
    .map((line) => line.split('\t'))
    .reverse()
    .flatMap(([program, ...words]) => {
      if (program === 'ufw') return entriesToClose([program, ...words, ...ufwComment])
      return program === 'firewall-cmd' ? entriesToClose([program, ...words]) : []
    })
  return [{ subject: 'firewall', action: ['replace', what], undo, run: () => rm(path) }]
}
