/** Turns the commands that close ufw and firewalld into entries of the journal. */

import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { firewalldReload } from '../../adapters/firewall/frontends/firewalld.ts'
import { formatCommandLine } from '../../adapters/firewall/frontends/plan-openings.ts'
import { ufwComment } from '../../adapters/firewall/frontends/ufw.ts'
import type { CommandLine } from '../../adapters/firewall/nft.ts'
import { runProgram } from '../../adapters/firewall/program.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import { defaultSettingsPath } from '../service.ts'
import type { Host } from './area.ts'
import { type Change, commandThatOnlySays, shellLine, type Undo } from './change.ts'
import { readRootsFile } from './journal-file.ts'

export function entriesToClose(words: CommandLine): Undo[] {
  const line = formatCommandLine(words)
  if (line === reloadEntry.id) return [reloadEntry]
  const entry: Undo = { id: line, subject: 'firewall', action: ['run', line] }
  // ufw lists some rules in other words than it was given, and does not mind deleting a rule that is missing.
  if (words[0] === 'ufw') return [{ ...entry, check: 'command -v ufw', command: line }]
  // The exit codes mean no, no such zone, no such program and no such policy. After any other, the rule may be there.
  const check = `${checkThatRuleExists(words)}; case $? in 1 | 112 | 127 | 140) false; esac`
  const zone = / --delete-zone=(\S+)/.exec(line)?.[1]
  const command = [...(zone ? [failIfPolicyNames(zone)] : []), alsoWhileStopped(line)].join('; ')
  // Only a reload removes a zone or a policy from the running firewalld.
  const hasRuntimeCopy = words[1] === '--permanent' && !isDeletion(line)
  const runtimeCopy = hasRuntimeCopy ? entriesToClose([words[0], ...words.slice(2)]) : []
  return [{ ...entry, check, command }, ...runtimeCopy]
}

/** firewalld would delete the zone all the same, and then refuse its own configuration. */
const failIfPolicyNames = (zone: string): string =>
  `if grep -qs 'zone name="${zone}"' /etc/firewalld/policies/*.xml; then echo a policy names it; exit 1; fi`

/** Returns a shell line that succeeds if the firewall has the rule that `words` would delete, whoever has added it. */
export function checkThatRuleExists(words: CommandLine): string {
  if (words[0] === 'ufw') {
    const rule = words.slice(0, -ufwComment.length).filter((word) => word !== 'delete')
    return `ufw show added | sed 's/ comment .*//' | ${shellLine('grep', '-qFx', rule.join(' '))}`
  }
  const line = formatCommandLine(words)
  return alsoWhileStopped(line.replace('--remove-', '--query-').replace('--delete-', '--info-'))
}

/** `firewall-cmd --state` would wait ten seconds for a firewalld that is stopped. */
const checkThatFirewalldRuns = 'grep -qsx firewalld /proc/[0-9]*/comm'

function alsoWhileStopped(line: string): string {
  const offline = line.replace('firewall-cmd --permanent', 'firewall-offline-cmd')
  return `if ${checkThatFirewalldRuns}; then ${line}; else ${offline === line ? 'false' : offline}; fi`
}

export const isDeletion = (line: string): boolean => line.includes(' --delete-')

/** A reload discards runtime changes, and only starling can check that there are none. */
export const reloadEntry: Undo = {
  id: formatCommandLine(firewalldReload),
  subject: 'firewall',
  action: ['run', formatCommandLine(firewalldReload)],
  check: checkThatFirewalldRuns,
  command: commandThatOnlySays("firewalld keeps starling's zones and policies until it reloads"),
}

/** Moves the list of version 0.4.0 and earlier into the journal. It has a command on each line, with tabs between words. */
export async function findFormerUndoList({ loaded, steps }: Host): Promise<Change[]> {
  const { protocol } = loaded.config
  const path = join(dirname(defaultSettingsPath), `${firewallTableName(protocol)}.firewall-undo`)
  const text = await readRootsFile(path)
  const what = `${path} with the journal`
  if (text === '' || steps.hasHandled(what)) return []
  const closings: CommandLine[] = []
  for (const line of text.split(/\r?\n/).reverse()) {
    const [program, ...words] = line.split('\t')
    if (program === 'ufw') closings.push([program, ...words, ...ufwComment])
    if (program === 'firewall-cmd')
      closings.push(...(await findRemovalsOfRichRules(line)), [program, ...words])
  }
  const undo = closings.flatMap(entriesToClose)
  return [{ subject: 'firewall', action: ['replace', what], undo, run: () => rm(path) }]
}

/** The former list has only the deletion of a policy, whose rules may serve different settings. */
async function findRemovalsOfRichRules(line: string): Promise<CommandLine[]> {
  const name = /--delete-policy=(\S+)/.exec(line)?.[1]
  if (name === undefined) return []
  const words = ['firewall-cmd', '--permanent', `--policy=${name}`] as const
  const query = alsoWhileStopped(formatCommandLine([...words, '--list-rich-rules']))
  const listed = await runProgram(['sh', '-c', query]).catch(() => '')
  const rules = listed.replaceAll('"', '').match(/^rule .*/gm) ?? []
  return rules.map((rule) => [...words, `--remove-rich-rule=${rule}`])
}
