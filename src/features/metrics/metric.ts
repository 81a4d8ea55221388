/** The definition of a metric: a stable name, and how its values are read. */

import type { LogNote } from '../../core/vocabulary/note.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import type { FeatureMetric, MetricSample } from '../../daemon/hooks.ts'
import type { LogNoteFormatter } from '../../messages/catalogue.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import type { DurationHistogram } from '../../ports/durations.ts'
import type { TrafficCounters } from '../../ports/traffic.ts'

/** A metric's definition. Label values must never contain strings that other nodes supply. */
export interface Metric extends Omit<FeatureMetric, 'type' | 'read'> {
  readonly type: 'gauge' | 'counter' | 'histogram'
  read(scrape: ScrapeData): MetricValue
}

/** A metric's value: a single number, one number per label set, or a histogram. */
export type MetricValue = number | readonly MetricSample[] | DurationHistogram

export type { MetricSample }

/**
 * The data from which the metrics of one scrape are computed. Each `AgentView` field is read once and shared by all
 * metrics.
 */
export interface ScrapeData
  extends Pick<
    AgentView,
    'claims' | 'convergence' | 'ipam' | 'kept' | 'nodes' | 'own' | 'problems' | 'root' | 'routes'
  > {
  readonly describe: LogNoteFormatter
  readonly notes: Readonly<ReturnType<typeof startCountingLogEvents>['counts']>
  readonly traffic: TrafficCounters
  readonly routeWriteDurations: DurationHistogram
  readonly linesLost: number
  readonly software: string
  readonly isReady: boolean
  /**
   * The time since the agent last switched between converged and not converged. A switch is noticed only when metrics
   * are scraped.
   */
  readonly convergenceAgeMs: number
}

export type LogNoteCode = LogNote['code']

type Definition = Pick<Metric, 'help' | 'read'> & Partial<Pick<Metric, 'labels'>>

const metricFactory =
  (type: Metric['type']) =>
  (name: string, definition: Definition): Metric => ({ name, type, labels: {}, ...definition })

export const gauge = metricFactory('gauge')
export const counter = metricFactory('counter')
export const histogram = metricFactory('histogram')

/**
 * Lists all values of a string union. The values are passed as the keys of an object, so that the compiler reports any
 * that are missing.
 */
export const allValuesOfUnion = <T extends string>(
  values: Readonly<Record<T, true>>,
): readonly T[] => Object.keys(values) as T[]

/** Turns each [label value, number] pair in `values` into a sample. `label` is the name of the Prometheus label. */
export const samplesByLabel = (
  label: string,
  values: Iterable<readonly [string, number]>,
): MetricSample[] => Array.from(values, ([key, value]) => ({ labels: { [label]: key }, value }))

/**
 * Counts the items in `items` for each value of `label`, including zero counts. `extraLabels` are labels added to every
 * sample.
 */
export function countByLabel<Value extends string, Thing>(
  label: string,
  values: readonly Value[],
  items: readonly Thing[],
  labelValueOf: (thing: Thing) => Value | undefined,
  extraLabels: MetricSample['labels'] = {},
): MetricSample[] {
  const groups = Map.groupBy(items, labelValueOf)
  return values.map((value) => ({
    labels: { ...extraLabels, [label]: value },
    value: groups.get(value)?.length ?? 0,
  }))
}

/** Counts the agent's log events by code. Also totals the routes added and removed, from `routes-written` events. */
export function startCountingLogEvents(watch: AgentControl['watch']) {
  const byCode = new Map<LogNote['code'], number>()
  const down = { 'agent-down': 0, 'host-down': 0, displaced: 0 }
  const counts = { byCode, down, added: 0, removed: 0 }
  const stop = watch((note) => {
    byCode.set(note.code, (byCode.get(note.code) ?? 0) + 1)
    if (note.code === 'node-down') down[note.state] += 1
    if (note.code === 'routes-written') {
      counts.added += note.added
      counts.removed += note.removed
    }
  })
  return { counts, stop }
}
