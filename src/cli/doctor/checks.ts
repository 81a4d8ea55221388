/** The list of all checks. The output, docs/reference/doctor.md and the tests are derived from it. */

import type { Check, Facts, FeatureChecks, Group, Line, Verdict } from './check.ts'
import { clusterChecks } from './cluster-checks.ts'
import { firewallChecks } from './firewall-checks.ts'
import { hostChecks } from './host-checks.ts'
import { networkChecks } from './network-checks.ts'
import { poolChecks } from './pool-checks.ts'

const byGroup: Readonly<Record<Group, readonly Check[]>> = {
  host: hostChecks,
  network: [...networkChecks, ...poolChecks],
  firewall: firewallChecks,
  containers: [],
  cluster: clusterChecks,
}

export const groups = Object.keys(byGroup) as readonly Group[]

type GroupedCheck = Check & { readonly group: Group }

export const checksWith = (features: readonly FeatureChecks[]): GroupedCheck[] =>
  groups.flatMap((group) =>
    [
      ...byGroup[group],
      ...features.flatMap(({ checks = [] }) => checks.filter((check) => check.group === group)),
    ].map((check) => ({ ...check, group })),
  )

export const diagnose = (facts: Facts, among: readonly GroupedCheck[]): readonly Line[] =>
  among.flatMap(({ group, code, judge }) =>
    [judge(facts)].flat().map((finding) => ({ group, code, ...finding })),
  )

/** Returns the most severe verdict. `unknown` is worse than `ok`, but not a fault. */
export const verdictOf = (lines: readonly Line[]): Verdict =>
  (['fail', 'warn', 'unknown'] as const).find((verdict) =>
    lines.some((line) => line.verdict === verdict),
  ) ?? 'ok'
