/** Starts the CNI feature: serves calls from the plugin, and maintains the network's conflist file. */

import { dirname, join } from 'node:path'
import { hostContainerInspector } from '../../adapters/host/container-inspector.ts'
import { listenOnSocket } from '../../api/socket.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import type { CniSettings } from './feature.ts'
import { listenForCni } from './listener.ts'
import { maintainCniNetworkFile } from './network-file.ts'
import { watchPlugins } from './plugin-watch.ts'
import { watchPodmanLabels } from './podman-label-watch.ts'
import { pollPodmanStates } from './podman-states.ts'
import { cniSocketPathFor, cniSocketPathUnlessDefault } from './socket-path.ts'

export async function start(context: DaemonContext<CniSettings>): Promise<RunningFeature> {
  const { socket, cniConfDir: confDir, cniBinDir: binDir } = context.config
  const listener = await listenForCni({
    ...context,
    listen: (server) => listenOnSocket(server, cniSocketPathFor(socket), '--socket', 0o600),
    delQueueDirectory: join(dirname(socket), 'del'),
    containers: hostContainerInspector,
    dns: context.offers.dns,
    startGate: context.offers.startGate,
  })
  const places = confDir !== undefined && {
    confDir,
    binDir,
    cniSocket: cniSocketPathUnlessDefault(socket),
    isKubernetes: context.config.kubernetes,
  }
  const all = [
    listener,
    pollPodmanStates(context),
    watchPodmanLabels(context),
    places ? maintainCniNetworkFile({ ...context, places }) : watchPlugins(context),
  ]
  return { close: async () => void (await Promise.all(all.map((each) => each.close()))) }
}
