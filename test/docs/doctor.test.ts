/** Checks that docs/reference/doctor.md lists every line of the doctor as the table of checks does. */

import { test } from 'node:test'
import { allCheckGroups, collectDoctorChecks } from '../../src/cli/doctor/checks.ts'
import { loadFeatureChecks } from '../../src/cli/feature.ts'
import { features } from '../../src/features/features.ts'
import { assertGeneratedSectionIsCurrent } from './generated.ts'

const checks = collectDoctorChecks(await loadFeatureChecks(features))

const path = new URL('../../docs/reference/doctor.md', import.meta.url)

test('docs/reference/doctor.md equals what the table of checks generates', () => {
  assertGeneratedSectionIsCurrent(path, tables())
})

function tables(): string {
  return allCheckGroups
    .map((group) => {
      const rows = checks
        .filter((check) => check.group === group)
        .map(
          ({ code, failureDescription, fix }) => `| \`${code}\` | ${failureDescription} | ${fix} |`,
        )
      return [
        `\n## ${group}\n`,
        '| code | warns or fails | fix |',
        '| --- | --- | --- |',
        ...rows,
        '',
      ].join('\n')
    })
    .join('')
}
