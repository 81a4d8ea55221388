/** Converts the journal of 0.5.0, and the firewall's list of earlier versions, to entries. */

import { existsSync, readFileSync, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import type { FirewalldRule } from '../adapters/firewall/frontends/frontend.ts'
import { listRichRules, withRuntimeCopy } from '../adapters/firewall/frontends/rules.ts'
import { isRegularFile, wasEditedInPlace, writeDurationMsMax } from '../adapters/host/own-files.ts'
import {
  type AreaName,
  areaNames,
  type Entry,
  fileEntry,
  type JournalEntry,
} from '../cli/changes/entry.ts'
import { readRootsFile } from '../cli/session.ts'
import { serviceEnvironmentFile } from '../cli/systemd.ts'
import { keyChangesFileOf } from '../config/key-changes.ts'
import { configFileEnvVarName } from '../config/names.ts'
import { firewallTableName } from '../core/text/device-names.ts'

const closedByDefaultComment =
  '# A new cluster begins with allowFrom: none. This line lets earlier versions join it.'

/** `lines` are those that the present format does not explain. `files` are needless once the entries are stored. */
export async function readFormerFormats(
  lines: readonly string[],
  journalPath: string,
  protocol: number,
): Promise<{ entries: JournalEntry[]; otherLines: string[]; files: string[] }> {
  const list = join(dirname(journalPath), `${firewallTableName(protocol)}.firewall-undo`)
  const listed = await readRootsFile(list)
  const converted = lines.map((line) => convertLine(line, journalPath))
  return {
    entries: [...converted.flatMap((each) => each ?? []), ...(await convertFirewallList(listed))],
    otherLines: lines.filter((_, at) => converted[at] === undefined),
    files: listed === '' ? [] : [list],
  }
}

/**
 * A line of 0.5.0 has seven fields: an area, an id, three words for the operator, and two shell lines. Only the id is
 * read, which is whole if the others follow it.
 */
function convertLine(line: string, journalPath: string): JournalEntry[] | undefined {
  const [name, id = '', ...rest] = line.split('\t')
  const area = areaNames.find((each) => each === name)
  // The id of a settings file is a bare path. If the command does not repeat it, the line was cut or edited.
  if (!area || rest.length !== 5 || (area === 'settings' && !rest[4]?.includes(`${id}.draft`)))
    return undefined
  const entries = area === 'settings' ? adoptSettings(id, journalPath) : convertId(area, id)
  return entries?.map((entry) => ({ ...entry, area }))
}

function convertId(area: Exclude<AreaName, 'settings'>, id: string): Entry[] | undefined {
  const match = <T>(pattern: RegExp, convert: (...groups: string[]) => T): T | undefined => {
    const found = pattern.exec(id)
    return found ? convert(...found.slice(1)) : undefined
  }
  switch (area) {
    case 'networks':
      return match(/^Docker (.+) (\S+)$/, (socket, name): Entry[] => [
        { kind: 'network', runtime: 'docker', socket, name, driver: 'starling' },
      ])
    case 'service':
    case 'kernel':
      // These files are known by their text.
      return match(/^files .*(iptables-legacy|br_netfilter)\.conf$/, () => [])
    case 'plugins':
      return match(/^directory (\/.+)$/, (path): Entry[] => [{ kind: 'directory', path }])
    case 'agent':
      return (
        match(/^routes ([46]) proto (\d+) table (\d+)$/, (family, protocol, table): Entry[] => [
          { kind: 'routes', family, protocol, table },
        ]) ??
        match(/^link (starling\S*)$/, (name): Entry[] => [{ kind: 'link', name }]) ??
        match(/^rules (\d+)$/, (protocol): Entry[] => [{ kind: 'rules', protocol }])
      )
    case 'firewall':
      return convertCommand(id.replaceAll("'", '').replace(/ comment starling$/, ''))
    default:
      return area satisfies never
  }
}

function convertCommand(line: string): Entry[] | undefined {
  if (line === 'firewall-cmd --reload') return []
  const [, route = '', rule] = /^ufw (route )?delete (allow .+)$/.exec(line) ?? []
  if (rule) return [{ kind: 'ufw', rule: route + rule }]
  const parsed = parseFirewalldCommand(line)
  // 0.5.0 lists the running copy of a rule, but not that of a zone or a policy.
  return parsed && (parsed.item === 'itself' ? withRuntimeCopy(parsed) : [parsed])
}

function parseFirewalldCommand(line: string): FirewalldRule | undefined {
  const scope = line.startsWith('firewall-cmd --permanent ') ? 'permanent' : 'runtime'
  const options = /^firewall-cmd (?:--permanent )?(.*)$/.exec(line)?.[1] ?? ''
  const [, type = 'zone', name = '-', item] =
    /^(?:--(zone|policy)=(\S+) )?--remove-((?:port|interface|rich-rule)=.+)$/.exec(options) ??
    /^--delete-(zone|policy)=(starling\S*) (itself)$/.exec(`${options} itself`) ??
    []
  return item === undefined ? undefined : { kind: 'firewalld', scope, type, name, item }
}

/** Up to 0.4.0, each line has a command with tabs between its words. Of a policy, it has only the deletion. */
async function convertFirewallList(text: string): Promise<JournalEntry[]> {
  const entries: Entry[] = []
  for (const line of (text.match(/[^\r\n]+/g) ?? []).reverse())
    for (const entry of convertCommand(line.replaceAll('\t', ' ')) ?? []) {
      const isPermanent = entry.kind === 'firewalld' && entry.scope === 'permanent'
      if (isPermanent && entry.type === 'policy' && entry.item === 'itself')
        entries.push(...(await listRichRules(entry)).flatMap(withRuntimeCopy))
      entries.push(...(isPermanent && entry.item !== 'itself' ? withRuntimeCopy(entry) : [entry]))
    }
  return entries.map((entry) => ({ ...entry, area: 'firewall' }))
}

/** With its settings, `up` has also added a line for the service. With a key, `key` may have written a history. */
function adoptSettings(path: string, journalPath: string): Entry[] {
  const text = `${configFileEnvVarName}=${path}`
  const variables = existsSync(serviceEnvironmentFile)
    ? readFileSync(serviceEnvironmentFile, 'utf8')
    : ''
  const line: Entry = { kind: 'line', path: serviceEnvironmentFile, text }
  return [
    ...(variables.includes(`\n\n${text}\n`) ? [line] : []),
    ...(isReplacedKey(path, journalPath) ? [editedFile(path)] : adoptFile(path)),
    ...adoptFile(keyChangesFileOf(path)),
  ]
}

/** `up` writes the key before the journal's last entries, and `key` writes it along with its history. */
function isReplacedKey(path: string, journalPath: string): boolean {
  if (basename(path) !== 'cluster.key' || !isRegularFile(path)) return false
  const changedAtMs = (file: string) => statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0
  const latestMs = Math.max(...[journalPath, keyChangesFileOf(path)].map(changedAtMs))
  return changedAtMs(path) > latestMs + writeDurationMsMax
}

/** No contents have this checksum, so the file stays and is named. */
const editedFile = (path: string): Entry => ({ kind: 'file', path, sha256: 'edited' })

/** 0.5.0 has recorded no contents, so a file counts as unchanged unless it shows an edit. */
function adoptFile(path: string): Entry[] {
  if (!isRegularFile(path)) return []
  const contents = readFileSync(path)
  const hasOwnComment = (contents.toString().match(/(?<=^|\s)#.*/g) ?? []).some(
    (text) => !text.startsWith('# Written by starling up.') && text !== closedByDefaultComment,
  )
  const isEdited = hasOwnComment || wasEditedInPlace(path)
  return [isEdited ? editedFile(path) : fileEntry(path, contents)]
}
