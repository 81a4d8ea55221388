/** Starts the server for metrics. */

import { version } from '../../config/version.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import type { MetricsSettings } from './feature.ts'
import { serveMetrics } from './server.ts'

export async function listen(
  context: DaemonContext<MetricsSettings>,
): Promise<RunningFeature | undefined> {
  const { metricsListen: at, web } = context.config
  if (!at) return undefined
  const endpoint = { host: at.host.text, port: at.port, ...web }
  return serveMetrics({
    ...context,
    endpoint,
    software: version,
    linesLost: () => context.log.droppedLineCount,
  })
}
