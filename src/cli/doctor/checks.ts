/**
 * Lists all checks of `starling doctor`. The command's output, docs/reference/doctor.md and the tests are derived from
 * this list.
 */

import type {
  CheckGroup,
  CheckVerdict,
  DoctorCheck,
  DoctorFacts,
  FeatureDoctorHooks,
  ReportLine,
} from './check.ts'
import { clusterChecks } from './cluster-checks.ts'
import { firewallChecks } from './firewall-checks.ts'
import { hostChecks } from './host-checks.ts'
import { networkChecks } from './network-checks.ts'
import { poolChecks } from './pool-checks.ts'

const checksByGroup: Readonly<Record<CheckGroup, readonly DoctorCheck[]>> = {
  host: hostChecks,
  network: [...networkChecks, ...poolChecks],
  firewall: firewallChecks,
  containers: [],
  cluster: clusterChecks,
}

export const allCheckGroups = Object.keys(checksByGroup) as readonly CheckGroup[]

type GroupedCheck = DoctorCheck & { readonly group: CheckGroup }

export const collectDoctorChecks = (features: readonly FeatureDoctorHooks[]): GroupedCheck[] =>
  allCheckGroups.flatMap((group) =>
    [
      ...checksByGroup[group],
      ...features.flatMap(({ checks = [] }) => checks.filter((check) => check.group === group)),
    ].map((check) => ({ ...check, group })),
  )

export const runChecks = (
  facts: DoctorFacts,
  checks: readonly GroupedCheck[],
): readonly ReportLine[] =>
  checks.flatMap(({ group, code, evaluate }) =>
    [evaluate(facts)].flat().map((finding) => ({ group, code, ...finding })),
  )

/** Returns the most severe verdict. `unknown` (the check could not run) ranks between `ok` and `warn`. */
export const worstVerdict = (lines: readonly ReportLine[]): CheckVerdict =>
  (['fail', 'warn', 'unknown'] as const).find((verdict) =>
    lines.some((line) => line.verdict === verdict),
  ) ?? 'ok'
