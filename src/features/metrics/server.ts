/** Serves /metrics, /healthz and /readyz. */

import type { RequestListener, ServerResponse } from 'node:http'
import { replyWithText, startHttpServer, type WebEndpoint } from '../../adapters/web/http-server.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { clusterMetrics } from './cluster.ts'
import { formatMetrics } from './format-metrics.ts'
import { hostMetrics } from './host.ts'
import { type Metric, type ScrapeData, startCountingLogEvents } from './metric.ts'
import { pathMetrics } from './paths.ts'
import { trafficMetrics } from './traffic.ts'

export interface MetricsOptions
  extends Pick<
    DaemonContext,
    'traffic' | 'routeWriteDurations' | 'kernelWaitMs' | 'clock' | 'metrics' | 'offers' | 'describe'
  > {
  readonly endpoint: WebEndpoint
  readonly agentControl: Pick<AgentControl, 'view' | 'watch'>
  readonly linesLost: () => number
  readonly software: string
}

/** Rejects with a HttpListenError if it cannot listen. */
export async function serveMetrics(options: MetricsOptions): Promise<ClosableListener> {
  const { endpoint, agentControl, kernelWaitMs } = options
  const { counts, stop } = startCountingLogEvents(agentControl.watch)
  const checkReadiness = createReadinessCheck(agentControl.view)
  const scrape = createScrapeReader(options, counts, () => checkReadiness() === undefined)
  const renderMetrics = async (accept = '') => {
    const added = await Promise.all(
      options.metrics.map(async (metric): Promise<Metric> => {
        const samples = await metric.read(options.offers)
        return { ...metric, read: () => samples }
      }),
    )
    return formatMetrics(Object.values(metricGroups(added)).flat(), scrape(), accept)
  }
  const handlers: Readonly<Record<string, RequestListener>> = {
    '/metrics': (request, response) => {
      renderMetrics(request.headers.accept).then(
        ({ contentType, text }) =>
          response.writeHead(200, { 'content-type': contentType }).end(text),
        () => replyWithText(response, 500, 'The agent could not answer.'),
      )
    },
    '/healthz': (_, response) => replyWithHealth(response, checkLiveness(kernelWaitMs())),
    '/readyz': (_, response) => replyWithHealth(response, checkReadiness()),
  }
  const listener = await startHttpServer(endpoint, '--metrics-listen', (request, response) => {
    const [path = ''] = (request.url ?? '').split('?')
    const answer = Object.hasOwn(handlers, path) ? handlers[path] : undefined
    if (answer) answer(request, response)
    else replyWithText(response, 404, `There are ${Object.keys(handlers).join(', ')}.`)
  })
  return { close: () => listener.close().finally(stop) }
}

function createScrapeReader(
  {
    agentControl,
    traffic,
    routeWriteDurations,
    linesLost,
    software,
    clock,
    describe,
  }: MetricsOptions,
  notes: ScrapeData['notes'],
  isReady: () => boolean,
): () => ScrapeData {
  let changed = { to: false, at: clock.now() }
  return () => {
    const { claims, convergence, ipam, kept, nodes, own, problems, root, routes } =
      agentControl.view()
    const now = clock.now()
    if (convergence.converged !== changed.to) changed = { to: convergence.converged, at: now }
    return {
      claims,
      convergence,
      ipam,
      kept,
      nodes,
      own,
      problems,
      root,
      routes,
      notes,
      traffic,
      routeWriteDurations,
      linesLost: linesLost(),
      software,
      describe,
      isReady: isReady(),
      convergenceAgeMs: now - changed.at,
    }
  }
}

const replyWithHealth = (response: ServerResponse, verdict: HealthCheckFailure): void =>
  verdict === undefined ? replyWithText(response, 200, 'ok') : replyWithText(response, 503, verdict)

/** One line that explains why a health check fails. Undefined if the check passes. */
export type HealthCheckFailure = string | undefined

/**
 * A kernel request that takes longer than this fails the liveness check. Requests normally take milliseconds, or
 * seconds for thousands of routes.
 */
const kernelWaitMsMax = 30_000

/**
 * The liveness check, which does not depend on other nodes. `kernelWaitMs` is how long the agent has been waiting for
 * the kernel, or 0 if it is idle. Pass undefined if the agent is stopping.
 */
export function checkLiveness(kernelWaitMs: Millis | undefined): HealthCheckFailure {
  if (kernelWaitMs === undefined) return 'the agent is stopping'
  if (kernelWaitMs < kernelWaitMsMax) return undefined
  const seconds = Math.round(kernelWaitMs / 1_000)
  return `the kernel has not answered for ${seconds} s: routes are not kept`
}

/**
 * Creates the readiness check. Once ready, the agent stays ready: later problems appear in the metrics, and a restart
 * would not fix them.
 */
export function createReadinessCheck(view: () => AgentView): () => HealthCheckFailure {
  let isReady = false
  return () => {
    if (isReady) return undefined
    const verdict = whyNotReady(view())
    isReady = verdict === undefined
    return verdict
  }
}

function whyNotReady(view: AgentView): HealthCheckFailure {
  const { phase, convergence, routes } = view
  if (phase === 'joining') return 'it is joining, and has not compared its records with a peer yet'
  if (!convergence.claimed) return 'it has no confirmed subnet'
  if (convergence.kernelEqual) return view.unready?.()
  const wanted = routes.filter((route) => route.wanted)
  const missing = wanted.filter(({ state }) => state !== 'installed').length
  if (missing > 0)
    return `its routes have not converged yet: ${missing} of ${wanted.length} routes are not in use`
  return routes.some(({ state }) => state === 'leftover')
    ? 'its routes have not converged yet: it has routes that are not wanted'
    : 'its bridge or its rules are not in place yet: starling status says why'
}

/**
 * All metrics, grouped as in docs/reference/metrics.md. Dashboards and alerts depend on them, so a published metric is
 * never removed and never changes its meaning.
 */
export const metricGroups = <Added>(
  featureMetrics: readonly Added[],
): Record<string, readonly (Metric | Added)[]> => ({
  'The cluster as this node sees it': clusterMetrics,
  'Routes and addresses of this host': [...hostMetrics, ...featureMetrics],
  'Paths to other hosts': pathMetrics,
  'Gossip and the process': trafficMetrics,
})
