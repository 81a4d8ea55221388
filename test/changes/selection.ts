/** Implements `npm test -- --changed`: the affected tests that this machine can run, and a preview of the run. */

import { basename, dirname } from 'node:path'
import { estimateSeconds, readDurations } from '../durations.ts'
import { projectRoot } from '../project-root.ts'
import { findObstacle } from '../requirements.ts'
import { countOf, tierNames, tierOf } from '../tiers.ts'
import { findAffectedTests } from './affected-tests.ts'
import { readDifference } from './difference.ts'

export interface ChangedSelection {
  readonly files: readonly string[]
  readonly preview: readonly string[]
  readonly summary: readonly string[]
}

/** Returns a line that says what is wrong if git cannot compare with `base`. */
export function selectChanged(base: string | undefined): ChangedSelection | string {
  const difference = readDifference(projectRoot, base)
  if (typeof difference === 'string') return difference
  const affected = findAffectedTests(difference.files)
  const byObstacle = Map.groupBy(affected.files, findObstacle)
  const files = byObstacle.get(undefined) ?? []
  const summary = [...byObstacle].flatMap(([obstacle, left]) =>
    obstacle ? [`LEFT OUT: ${countOf(left)} that the change can affect; ${obstacle}`] : [],
  )
  const minutes = Math.ceil(estimateSeconds(files, readDurations()) / 60)
  const preview = [
    ...tierNames.flatMap((tier) => describeTier(tier, files)),
    ...affected.unknownPaths.map(
      (path) => `${path} selects every test, because it is not in test/changes/table.ts`,
    ),
    `The difference from ${difference.base} has ${countOf(difference.files)}.`,
    files.length > 0
      ? `It selects ${countOf(files)} of tests, for about ${minutes} min on two cores.`
      : 'There is nothing to test.',
  ]
  return { files, preview, summary }
}

function describeTier(tier: string, selected: readonly string[]): string[] {
  const files = selected.filter((file) => tierOf(file) === tier)
  const folders = [...Map.groupBy(files, dirname)].map(
    ([folder, tests]) =>
      `  ${folder}: ${tests.map((test) => basename(test, '.test.ts')).join(' ')}`,
  )
  return files.length > 0 ? [`${tier} tier, ${countOf(files)}`, ...folders] : []
}
