/** Undoes each kind of entry, as packaging/debian/undo-journal.sh does without the program. */

import { existsSync } from 'node:fs'
import { readdir, readFile, rm, rmdir } from 'node:fs/promises'
import { planRuleRemoval } from '../../adapters/firewall/frontends/rules.ts'
import { draftPathOf } from '../../adapters/host/atomic-file.ts'
import { isFileAsWritten } from '../../adapters/host/own-files.ts'
import { hostRoot } from '../../ports/host-path.ts'
import { loadContainerRuntimes } from '../feature.ts'
import { replaceFileKeepingPermissions } from '../replace-file.ts'
import { reloadSystemd } from '../systemd.ts'
import { planTraceRemoval } from './agent-traces.ts'
import { type Host, runOnHost } from './area.ts'
import type { Change, Entry, JournalEntry } from './entry.ts'

export async function planUndo(host: Host, entry: Entry): Promise<Change | undefined> {
  const { subject = subjectOf(entry) } = entry
  const removal = (what: string, run: () => Promise<unknown>): Change => ({
    subject,
    action: ['remove', what],
    run,
  })
  switch (entry.kind) {
    case 'file': {
      const draft = draftPathOf(entry.path)
      const paths = [draft, ...(isFileAsWritten(entry) ? [entry.path] : [])].filter(existsSync)
      return paths[0] ? removal(paths.join(' and '), () => removeFiles(host, paths)) : undefined
    }
    case 'line': {
      const { path, text } = entry
      const lines = existsSync(path) ? (await readFile(path, 'latin1')).split('\n') : []
      const at = lines.lastIndexOf(Buffer.from(text).toString('latin1'))
      if (at < 0) return undefined
      // The line came with an empty one before it.
      const rest = lines[at - 1] === '' ? lines.toSpliced(at - 1, 2) : lines.toSpliced(at, 1)
      const contents = Buffer.from(rest.join('\n'), 'latin1')
      return removal(`${text} from ${path}`, () => replaceFileKeepingPermissions(path, contents))
    }
    case 'directory': {
      const isEmpty = (await readdir(entry.path).catch(() => undefined))?.length === 0
      return isEmpty ? removal(entry.path, () => rmdir(entry.path)) : undefined
    }
    case 'ufw':
    case 'firewalld': {
      const { line, run } = (await planRuleRemoval(entry)) ?? {}
      // In a dry run, one reload stands for all zones and policies.
      if (!line || !run || (host.steps.isDryRun && host.steps.hasHandled(line))) return undefined
      return { subject: 'firewall', action: ['run', line], run }
    }
    case 'network': {
      const runtimes = await loadContainerRuntimes(host.features)
      const runtime = runtimes.find(({ name }) => name.toLowerCase() === entry.runtime)
      return runtime?.planNetworkRemoval?.(entry, host.loaded.config)
    }
    case 'note':
      return undefined
    default:
      return planTraceRemoval(host, entry)
  }
}

function subjectOf(entry: Entry | JournalEntry): string {
  return 'area' in entry && entry.area !== 'plugins' ? entry.area : 'runtimes'
}

/** A container sees the host's files read-only. */
async function removeFiles(host: Host, paths: readonly string[]): Promise<void> {
  for (const path of paths)
    if (hostRoot === '' || !path.startsWith(`${hostRoot}/`)) await rm(path)
    else await runOnHost(host, ['rm', '--', path.slice(hostRoot.length)])
  if (paths.some((path) => path.startsWith('/etc/systemd/'))) await reloadSystemd()
}
