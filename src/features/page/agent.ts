/** Starts the server for the web status page. */

import { queryClusterHealth } from '../../api/cluster-health.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import type { WebPageSettings } from './feature.ts'
import { serveWebPage } from './server.ts'
import { createSnapshotSource } from './snapshot.ts'

export async function listen(
  context: DaemonContext<WebPageSettings>,
): Promise<RunningFeature | undefined> {
  const { config, operator, clock, log, recent, explain } = context
  const { uiListen: at, web } = config
  if (!at) return undefined
  const page = await serveWebPage({
    ...(await createSnapshotSource(context)),
    clock,
    recent,
    watch: operator.watch,
    explainAddress: explain,
    wallMs: Date.now,
    health: () => queryClusterHealth(operator),
    endpoint: { host: at.host.text, port: at.port, ...web },
    failed: (thrown) => log.warn(`the page failed: ${String(thrown)}`),
  })
  const host = at.host.family === 6 ? `[${at.host.text}]` : at.host.text
  log.info(`the page is at ${web.tls ? 'https' : 'http'}://${host}:${at.port}/`)
  return page
}
