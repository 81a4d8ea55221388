/** Lists all that `starling down` undoes: the journal's entries, and whatever else the host shows to be starling's. */

import { errorMessageOf } from '../../ports/errors.ts'
import type { Host } from '../changes/area.ts'
import { type AreaName, areaNames, commandThatOnlySays, type Undo } from '../changes/change.ts'
import type { HostChanges } from '../changes/host-changes.ts'
import { distinctById } from '../changes/journal.ts'
import { formatJournal, type JournalEntry } from '../changes/journal-file.ts'
import { findSettings } from '../changes/settings.ts'
import { loadContainerRuntimes } from '../feature.ts'
import type { RuntimeCleanupPlan } from '../runtime.ts'
import type { Installation } from './installation.ts'
import { adviseInsteadOfLeaving } from './leave-cluster.ts'

export interface Teardown {
  readonly installation: Installation
  readonly host: Host
  readonly changes: HostChanges
}

export async function findUndos(
  { installation, host: { steps }, changes }: Teardown,
  leftovers: readonly RuntimeCleanupPlan[],
  area: AreaName,
): Promise<readonly Undo[]> {
  const recorded = await changes.journal.list(area)
  switch (area) {
    case 'networks':
      return [...leftovers.flatMap(({ networks = [] }) => networks), ...recorded]
    case 'plugins': {
      const found = await Promise.all(leftovers.map((each) => each.findPlugins?.(steps) ?? []))
      return [...found.flat(), ...recorded]
    }
    case 'settings': {
      const { removals, foreignKeys } = await findSettings(installation, recorded)
      if (foreignKeys.length > 0)
        steps.print('warning', `kept keys that starling did not write: ${foreignKeys.join(', ')}`)
      return removals
    }
    default:
      return changes.findMade(area)
  }
}

/** For a package that is being removed, and whose purge will have to do without the program. */
export async function formatCompleteJournal(teardown: Teardown): Promise<string> {
  const { installation, host } = teardown
  const remarks = [(await adviseInsteadOfLeaving(installation.config)) ?? []].flat()
  const leftovers: RuntimeCleanupPlan[] = []
  for (const runtime of await loadContainerRuntimes(host.features))
    await runtime.findLeftovers(installation).then(
      (found) => leftovers.push(found),
      (thrown) =>
        remarks.push(`${runtime.name} may keep starling's network (${errorMessageOf(thrown)})`),
    )
  const entries: JournalEntry[] = []
  for (const area of areaNames)
    for (const undo of distinctById(await findUndos(teardown, leftovers, area)))
      entries.push({ ...undo, area })
  for (const text of [...remarks, ...host.steps.reported.map((step) => step.text)].filter(isRemark))
    entries.push({
      area: 'settings',
      id: text,
      subject: 'warning',
      action: ['leave', 'a remark'],
      command: commandThatOnlySays(text),
    })
  return formatJournal(entries)
}

const isRemark = (text: string): boolean => !text.startsWith('would ')
