/** Reads the alert rules in deploy/prometheus/. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'

interface AlertRule {
  readonly alert: string
  readonly expr: string
  readonly for: string
  readonly labels: { readonly severity: string }
  readonly annotations: { readonly summary: string; readonly runbook: string }
}

export const alertRulesPath = join(
  import.meta.dirname,
  '../../deploy/prometheus/starling.rules.yml',
)

export const alertRules: readonly AlertRule[] = (
  parse(readFileSync(alertRulesPath, 'utf8')) as { groups: { rules: AlertRule[] }[] }
).groups.flatMap(({ rules }) => rules)
