/** Starts the Docker feature: serves the IPAM driver, and watches dockerd's events. */

import { basename } from 'node:path'
import type { Lease } from '../../core/addresses/lease.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { AccessLabelTracker } from './access-label-tracker.ts'
import { createDockerClient } from './docker-client.ts'
import { DockerEventWatcher } from './docker-event-watcher.ts'
import { hasDocker, readDockerdInstanceId } from './dockerd.ts'
import type { IpamDriverDeps, UnresponsiveAddressFinder } from './driver.ts'
import type { DockerSettings } from './feature.ts'
import { serveDockerIpamPlugin } from './ipam-plugin.ts'

declare module '../../ports/offers.ts' {
  interface ApisOfferedByFeatures {
    /** Lets a running container count as stopping for so long. */
    drainDockerContainer?: (id: string, durationMs: number) => Promise<void>
    findDeclaredContainer?: IpamDriverDeps['findDeclared']
    /** Docker gets the lease's address only once this has resolved. It never rejects. */
    prepareDockerStart?: (lease: Lease) => Promise<void>
  }
}

export async function start(context: DaemonContext<DockerSettings>): Promise<RunningFeature> {
  const { dockerPlugin = '', dockerSocket, stateDir } = context.config
  const findUnresponsive: UnresponsiveAddressFinder = async (queries) =>
    (await context.kernel.probeNeighbours(queries)).silent
  const reportLabels = (isPresent: boolean) =>
    context.deliver({ type: 'access-labels-seen', isPresent })
  const needsLabels = context.agentControl.view().isolate !== undefined
  const watch =
    dockerSocket === undefined
      ? undefined
      : new DockerEventWatcher({
          ...context,
          stateDir,
          findUnresponsive,
          onBorrowersChange: (borrowers) => context.deliver({ type: 'borrowers-read', borrowers }),
          observers: [
            ...(context.offers.dockerObservers ?? []),
            ...(needsLabels ? [new AccessLabelTracker(reportLabels)] : []),
          ],
          engine: createDockerClient(`unix://${dockerSocket}`),
          identifyDockerd: readDockerdInstanceId,
          driver: basename(dockerPlugin, '.sock'),
        })
  if (watch) context.offers.docker = watch
  if (watch) context.offers.drainDockerContainer = watch.drain
  // After a boot, dockerd starts its containers before it answers.
  if (watch?.hasStoredAccessLabel) reportLabels(true)
  context.offers.mayLoadBridgeNetfilter = async () =>
    (await hasDocker(dockerSocket)) && (watch?.mayLoadBridgeNetfilter() ?? true)
  // If the plugin socket cannot be opened, the listener reports the failure and retries. The agent keeps running.
  const listener = await serveDockerIpamPlugin({
    ...context,
    findUnresponsive,
    findDeclared: context.offers.findDeclaredContainer,
    async startGate(leases) {
      for (const lease of leases) await context.offers.prepareDockerStart?.(lease)
      return context.offers.startGate?.(leases)
    },
    socket: dockerPlugin,
  })
  // Let running requests finish on shutdown. Docker would retry an interrupted request with an empty body, which the
  // driver cannot serve.
  return { drain: () => listener.close(), close: async () => watch?.close() }
}
