/** Metrics about the paths to other hosts. */

import type { PathView } from '../../core/paths/path-view.ts'
import type { RouteView } from '../../core/vocabulary/view.ts'
import { allValuesOfUnion, countByLabel, gauge, type Metric, type ScrapeData } from './metric.ts'

/**
 * The possible states of a path. The order matters if there are too many paths to export them all: `silent` paths,
 * whose probes go unanswered, are exported first.
 */
const states = allValuesOfUnion<PathView['state']>({ silent: true, works: true, untested: true })
const kinds = allValuesOfUnion<PathView['kind']>({
  direct: true,
  vxlan: true,
  wireguard: true,
  relay: true,
})
/**
 * The maximum number of paths that get their own time series. Without a limit, a thousand hosts would produce millions
 * of series.
 */
const maxExportedPaths = 64

export const pathMetrics: readonly Metric[] = [
  gauge('starling_paths', {
    labels: { state: states },
    help: 'Paths to other hosts, one per host and family, by what probes showed.',
    read: ({ nodes }) =>
      countByLabel(
        'state',
        states,
        nodes.flatMap(({ paths }) => paths),
        ({ state }) => state,
      ),
  }),
  perPathGauge(
    'starling_path_up',
    'Whether probes pass. Absent if the path is untested.',
    ({ state }) => (state === 'untested' ? undefined : Number(state === 'works')),
  ),
  perPathGauge(
    'starling_path_mtu_bytes',
    'The largest packet that the route allows.',
    ({ mtu }) => mtu,
  ),
  perPathGauge(
    'starling_path_rtt_seconds',
    'The last round trip between the two agents.',
    ({ rttMs }) => rttMs && rttMs / 1_000,
  ),
  perPathGauge(
    'starling_path_last_answer_timestamp_seconds',
    'When a probe was last answered.',
    ({ answeredAtMs }) => answeredAtMs / 1_000 || undefined,
  ),
]

function perPathGauge(
  name: string,
  help: string,
  read: (path: PathView) => number | undefined,
): Metric {
  return gauge(name, {
    labels: { subnet: "the other host's", kind: kinds },
    help,
    read: (scrape) =>
      exportedRoutes(scrape).flatMap(({ prefix, path }) => {
        const value = path && read(path)
        return path && value !== undefined
          ? { labels: { subnet: prefix.text, kind: path.kind }, value }
          : []
      }),
  })
}

const exportedRoutes = ({ routes }: ScrapeData): RouteView[] =>
  states
    .flatMap((state) =>
      routes.filter(({ kind, path }) => kind === 'claim' && path?.state === state),
    )
    .slice(0, maxExportedPaths)
