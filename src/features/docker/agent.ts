/** Starts the IPAM driver, and follows dockerd. */

import { basename } from 'node:path'
import { listenOnSocket } from '../../api/socket.ts'
import type { DaemonContext, Running } from '../../daemon/hooks.ts'
import { dockerdInstance } from './dockerd.ts'
import type { FindSilent } from './driver.ts'
import { engineAt } from './engine.ts'
import type { Own } from './feature.ts'
import { listenForDocker } from './listener.ts'
import { DockerWatch } from './watch.ts'

export async function start(context: DaemonContext<Own>): Promise<Running> {
  const { dockerPlugin = '', dockerSocket, stateDir } = context.config
  const silent: FindSilent = async (asked) => (await context.kernel.probeNeighbours(asked)).silent
  const watch =
    dockerSocket === undefined
      ? undefined
      : new DockerWatch({
          ...context,
          stateDir,
          silent,
          engine: engineAt(`unix://${dockerSocket}`),
          instance: dockerdInstance,
          driver: basename(dockerPlugin, '.sock'),
        })
  if (watch) context.offers.docker = watch
  // The agent runs even if this socket is unavailable.
  const listener = await listenForDocker({
    ...context,
    silent,
    startGate: context.offers.startGate,
    listen: (server) => listenOnSocket(server, dockerPlugin, '--docker-plugin'),
  })
  // Let running requests finish on shutdown, because Docker retries a failed request with an empty body.
  return { drain: () => listener.close(), close: async () => watch?.close() }
}
