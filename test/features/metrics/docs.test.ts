/** Checks that docs/reference/metrics.md describes every metric and alert as the code and the rules do. */

import { test } from 'node:test'
import type { Metric } from '../../../src/features/metrics/metric.ts'
import { alertRules } from '../../deploy/alert-rules.ts'
import { assertGeneratedSectionIsCurrent } from '../../docs/generated.ts'
import { allMetricGroups } from './all.ts'

const path = new URL('../../../docs/reference/metrics.md', import.meta.url)

for (const [what, make] of [
  ['metrics', metricTables],
  ['alerts', alertTable],
] as const) {
  test(`the documentation of ${what} equals what the code says`, () => {
    assertGeneratedSectionIsCurrent(path, make(), `: ${what}`)
  })
}

function metricTables(): string {
  return Object.entries(allMetricGroups)
    .flatMap(([group, metrics]) => [
      `### ${group}`,
      '',
      '| name | type | labels | meaning |',
      '| --- | --- | --- | --- |',
      ...metrics.map(
        (metric) =>
          `| \`${metric.name}\` | ${metric.type} | ${labelsOf(metric)} | ${metric.help} |`,
      ),
      '',
    ])
    .join('\n')
}

const labelsOf = ({ labels }: Pick<Metric, 'labels'>): string =>
  Object.entries(labels)
    .map(([label, values]) => {
      const text =
        typeof values === 'string' ? values : values.map((each) => `\`${each}\``).join(', ')
      return `\`${label}\`: ${text}`
    })
    .join('<br>')

function alertTable(): string {
  const rows = alertRules.map(({ alert, for: lasting, labels, annotations }) => {
    // Replaces template variables by their names in capitals.
    const plain = (text: string) =>
      text.replace(/\{\{ *\$(?:labels[.])?(\w+).*?\}\}/g, (_, name: string) => name.toUpperCase())
    return `| \`${alert}\` | ${labels.severity}, after ${lasting} | ${plain(annotations.summary)} | ${plain(annotations.runbook)} |`
  })
  return [
    '| alert | severity | says | what to do |',
    '| --- | --- | --- | --- |',
    ...rows,
    '',
  ].join('\n')
}
