/** Starts the server for the web status page. */

import { queryClusterHealth } from '../../api/cluster-health.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { runExplain } from './explain.ts'
import type { WebPageSettings } from './feature.ts'
import { serveWebPage } from './server.ts'
import { createWebPageDataSource } from './snapshot.ts'

export async function listen(
  context: DaemonContext<WebPageSettings>,
): Promise<RunningFeature | undefined> {
  const { config, agentControl, clock, log, recentNotes } = context
  const { uiListen: endpoint, web } = config
  if (!endpoint) return undefined
  const page = await serveWebPage({
    ...(await createWebPageDataSource(context)),
    clock,
    recent: recentNotes,
    watch: agentControl.watch,
    explain: (subject) => runExplain(config.socket, subject),
    wallMs: Date.now,
    health: () => queryClusterHealth(agentControl),
    endpoint: { host: endpoint.host.text, port: endpoint.port, ...web },
    onError: (thrown) => log.warn(`the page failed: ${String(thrown)}`),
  })
  const host = endpoint.host.family === 6 ? `[${endpoint.host.text}]` : endpoint.host.text
  log.info(`the page is at ${web.tls ? 'https' : 'http'}://${host}:${endpoint.port}/`)
  return page
}
