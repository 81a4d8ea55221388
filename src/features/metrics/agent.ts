/** Starts the server for metrics. */

import { version } from '../../config/version.ts'
import type { DaemonContext, Running } from '../../daemon/hooks.ts'
import type { Own } from './feature.ts'
import { serveMetrics } from './server.ts'

export async function listen(context: DaemonContext<Own>): Promise<Running | undefined> {
  const { metricsListen: at, web } = context.config
  if (!at) return undefined
  const endpoint = { host: at.host.text, port: at.port, ...web }
  return serveMetrics({
    ...context,
    endpoint,
    software: version,
    linesLost: () => context.log.lost,
  })
}
