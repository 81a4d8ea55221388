/** Formats metrics for scrapers. */

import Registry from 'prom-client/lib/registry.js'
import type { DurationHistogram } from '../../ports/durations.ts'
import type { Metric, MetricSample, MetricValue, ScrapeData } from './metric.ts'

export async function formatMetrics(
  metrics: readonly Metric[],
  scrape: ScrapeData,
  accept: string,
): Promise<{ contentType: string; text: string }> {
  // Create a registry per scrape, because a registry supports only one format and renames its metrics to suit it.
  const registry = new Registry(
    prefersOpenMetrics(accept)
      ? Registry.OPENMETRICS_CONTENT_TYPE
      : Registry.PROMETHEUS_CONTENT_TYPE,
  )
  // All values are read synchronously, so they belong to the same moment.
  for (const { name, help, type, read } of metrics) {
    const values = valuesOf(name, read(scrape))
    registry.registerMetric({
      name,
      type,
      async get() {
        return { name: this.name, help, type, values }
      },
    })
  }
  return { contentType: registry.contentType, text: await registry.metrics() }
}

/** True if the Accept header ranks OpenMetrics at least as high as plain text. */
function prefersOpenMetrics(accept: string): boolean {
  const qualityOf = (type: string): number => {
    const ranges = accept.split(',').filter((range) => range.trim().startsWith(type))
    const qualities = ranges.map((range) => Number(/;\s*q=([0-9.]+)/.exec(range)?.[1] ?? 1))
    return Math.max(0, ...qualities)
  }
  const quality = qualityOf('application/openmetrics-text')
  return quality > 0 && quality >= qualityOf('text/plain')
}

type Value = MetricSample & { readonly metricName?: string }

function valuesOf(name: string, reading: MetricValue): readonly Value[] {
  if (typeof reading === 'number') return [{ labels: {}, value: reading }]
  return 'counts' in reading ? histogramValues(name, reading) : reading
}

function histogramValues(name: string, { boundsMs, counts, sumMs }: DurationHistogram): Value[] {
  let total = 0
  const buckets = counts.map((count, index) => {
    total += count
    const bound = boundsMs[index]
    const le = bound === undefined ? '+Inf' : String(bound / 1_000)
    return { metricName: `${name}_bucket`, labels: { le }, value: total }
  })
  return [
    ...buckets,
    { metricName: `${name}_sum`, labels: {}, value: sumMs / 1_000 },
    { metricName: `${name}_count`, labels: {}, value: total },
  ]
}
