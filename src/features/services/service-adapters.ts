/** Performs the effects of the services feature: port checks, bridge settings, conntrack sweeps and LAN elections. */

import { setMaxListeners } from 'node:events'
import { deleteConntrackEntries } from '../../adapters/netlink/conntrack.ts'
import { NetlinkRequestSocket } from '../../adapters/netlink/netlink-request-socket.ts'
import { netfilterSocketProtocol } from '../../adapters/netlink/rtnetlink.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { runRepeatedly, sleep } from '../../ports/clock.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { BridgePortConfigurator } from './bridge-port-configurator.ts'
import type { ConntrackCleanupRequest } from './core/service-effect-emitter.ts'
import { servicesFeatureFactory } from './core/services.ts'
import { runLanAddressElections } from './lan/elections.ts'
import { KernelAdapterForLanAddresses } from './lan/kernel-adapter-for-lan-addresses.ts'
import { startLanReachabilityChecks } from './lan/reachability-checks.ts'
import { startTcpReadinessChecks } from './readiness-checks.ts'

const maintenanceIntervalMs = 5_000

export async function startServiceAdapters(context: DaemonContext): Promise<RunningFeature> {
  const { config, agentControl, clock, deliver, reportProblem } = context
  const view = agentControl.view()
  /**
   * Wraps a periodic task so that it reports a problem instead of rejecting. A failed task is retried on its next run.
   */
  const guardTask = (subject: string, task: () => Promise<void>): (() => Promise<void>) => {
    const report = createProblemReporter(reportProblem, { code: 'services-failed', subject })
    return coalesceRuns(() => task().then(() => report(undefined), report))
  }
  const socket = new NetlinkRequestSocket(65_536)
  const bridge = new BridgePortConfigurator(socket, context)
  let bridgeState = await bridge
    .readAndEnableHairpin([])
    .catch(() => ({ mac: '', absent: [] as readonly string[] }))
  let macs: readonly string[] = []

  const readBridge = guardTask('read or set the ports of the bridge', async () => {
    if (macs.length === 0) return
    const before = bridgeState
    bridgeState = await bridge.readAndEnableHairpin(macs)
    if (!isDeepEqual(before, bridgeState)) deliver({ type: 'bridge-read', ...bridgeState })
  })

  let conntrack: NetlinkRequestSocket | undefined
  let requestedCleanup: ConntrackCleanupRequest | undefined
  let completedCleanup: ConntrackCleanupRequest | undefined
  const removeStaleFlows = guardTask('move connections away from a container', async () => {
    const request = requestedCleanup
    if (!request || request === completedCleanup) return
    conntrack ??= new NetlinkRequestSocket(65_536, { protocol: netfilterSocketProtocol })
    // Normally, scan only the conntrack entries that have NAT. But if the service rules now cover new addresses, scan
    // all entries: a flow that began before its address was covered has no NAT.
    const isTranslated = request.coverage === completedCleanup?.coverage
    const from = clock.now()
    for (const { family } of config.pools.map(({ prefix }) => prefix))
      await deleteConntrackEntries(conntrack, { family, isTranslated }, (flow) =>
        request.isStale(family, flow),
      )
    completedCleanup = request
    // Pause before the next cleanup of stale flows, because each cleanup makes the kernel walk its whole conntrack
    // table.
    await sleep(clock, Math.min(1_000, 4 * (clock.now() - from)))
  })

  const closing = new AbortController()
  setMaxListeners(0, closing.signal)
  const checks = startTcpReadinessChecks(context, closing.signal)
  const kernel = new KernelAdapterForLanAddresses({ socket, clock, protocol: config.protocol })
  const lan = runLanAddressElections(context, { kernel, guardTask })
  const reachabilityChecks = startLanReachabilityChecks(context, closing.signal)
  const unsubscribe = context.effects.subscribe({
    'check-ports': (effect) => checks.update(effect.checks),
    'check-lan-answers': (effect) => reachabilityChecks.update(effect.checks),
    'run-elections': (effect) => lan.update(effect.contests),
    'configure-bridge-ports': (effect) => {
      macs = effect.macs
      void readBridge()
    },
    'remove-stale-flows': (effect) => {
      requestedCleanup = effect
      void removeStaleFlows()
    },
  })
  deliver({
    type: 'services-loaded',
    createStateMachine: servicesFeatureFactory({
      ...bridgeState,
      isolate: view.isolate,
    }),
  })
  const maintenanceLoop = runRepeatedly(clock, async () => {
    void removeStaleFlows()
    await readBridge()
    return maintenanceIntervalMs
  })
  return {
    async close() {
      unsubscribe()
      closing.abort()
      await Promise.all([
        maintenanceLoop.stop(),
        reachabilityChecks.stop(),
        checks.close(),
        lan.close(),
      ])
      await Promise.all([socket.close(), kernel.close(), conntrack?.close()])
    },
  }
}
