/** Lists all that `starling down` undoes: the journal's entries, and what an agent or a runtime shows to be starling's. */

import { toPrintable } from '../../core/text/printable.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { Host } from '../changes/area.ts'
import {
  type AreaName,
  areaNames,
  isEntry,
  type JournalEntry,
  type Undo,
} from '../changes/entry.ts'
import { areas, type HostChanges } from '../changes/host-changes.ts'
import { distinct } from '../changes/journal.ts'
import { formatJournal } from '../changes/journal-file.ts'
import { loadContainerRuntimes } from '../feature.ts'
import type { RuntimeCleanupPlan } from '../runtime.ts'
import type { Installation } from './installation.ts'
import { adviseInsteadOfLeaving } from './leave-cluster.ts'
import { defaultStateDirectory, findStoredFiles } from './stored-files.ts'

export interface Teardown {
  readonly installation: Installation
  readonly host: Host
  readonly changes: HostChanges
}

/** If the host cannot be inspected, the journal's own entries remain. */
export async function findUndos(
  { installation, host, changes }: Teardown,
  leftovers: readonly RuntimeCleanupPlan[],
  area: AreaName,
): Promise<readonly Undo[]> {
  const { steps } = host
  const recorded = await changes.journal.list(area)
  try {
    switch (area) {
      case 'networks':
        return [...leftovers.flatMap(({ networks = [] }) => networks), ...recorded]
      case 'plugins': {
        const found = await Promise.all(leftovers.map((each) => each.findPlugins?.(steps) ?? []))
        return [...found.flat(), ...recorded]
      }
      case 'settings': {
        const { removals, kept } = await findStoredFiles(installation, recorded)
        if (kept.length > 0)
          steps.print('warning', `kept what starling did not write: ${kept.join(', ')}`)
        return removals
      }
      default:
        return await areas[area].findMade(host, recorded)
    }
  } catch (thrown) {
    changes.journal.warn(`cannot look for leftovers (${errorMessageOf(thrown)})`)
    return recorded
  }
}

/** For a package that is being removed, and whose purge will have to do without the program. */
export async function formatCompleteJournal(teardown: Teardown): Promise<string> {
  const { installation, host } = teardown
  const { config } = installation
  const notes = [(await adviseInsteadOfLeaving(config)) ?? []].flat()
  if (config.stateDir !== defaultStateDirectory) notes.push(`kept the state in ${config.stateDir}`)
  const leftovers: RuntimeCleanupPlan[] = []
  for (const runtime of await loadContainerRuntimes(host.features))
    await runtime.findLeftovers(installation).then(
      (found) => leftovers.push(found),
      (thrown) =>
        notes.push(`${runtime.name} may keep starling's network (${errorMessageOf(thrown)})`),
    )
  const entries: JournalEntry[] = []
  for (const area of areaNames)
    for (const undo of distinct(await findUndos(teardown, leftovers, area)))
      if (isEntry(undo)) entries.push({ ...undo, area })
      else if (area === 'kernel') notes.push('br_netfilter stays loaded until the next boot')
  for (const text of [
    ...notes,
    ...leftovers.flatMap(({ obstacle }) => obstacle || []),
    ...host.steps.reported.map((step) => step.text),
  ])
    entries.push({ area: 'settings', kind: 'note', text: toPrintable(text) })
  return formatJournal({ entries, otherLines: [] })
}
