/** The I/O side of network policy. It also exposes the policy to container runtimes, the API and metrics. */

import { isPlaceholderLease } from '../../core/addresses/lease.ts'
import { includesAddress } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { invariant } from '../../core/step/invariant.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import type { DaemonContext, FeatureMetric, RunningFeature } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { FlowTraceHook } from '../../ports/host-inspector.ts'
import { watchBridgeLinks } from './bridge-links.ts'
import { ConntrackCleaner } from './conntrack-cleaner.ts'
import { createContainerPolicyLister } from './container-policy-lister.ts'
import { explainPolicy } from './core/explain.ts'
import { policyDirections } from './core/rules/connection-rules.ts'
import { policyTable } from './core/table.ts'
import type { PolicySettings } from './feature.ts'
import { PolicyReadinessGate } from './policy-readiness-gate.ts'

const conntrackCheckMs = 10_000

export async function start(context: DaemonContext<PolicySettings>): Promise<RunningFeature> {
  const { config, agentControl, clock, offers, log } = context
  const view = agentControl.view()
  const { policy } = view
  invariant(policy !== undefined, 'the part of a feature runs with its agent')
  const conntrack = new ConntrackCleaner(config.pools, {
    warn: (message) => log.warn(message),
    onIdle: () => gate.recheck(),
  })
  const gate: PolicyReadinessGate = new PolicyReadinessGate({ policy, conntrack, clock })
  let host: ReturnType<typeof watchHost> | undefined
  let closing: Promise<void> | undefined
  const followPolicy = (): void => {
    if (policy.needsPorts) host ??= watchHost(context, conntrack)
    else if (host) {
      closing = host.close()
      host = undefined
    }
  }
  followPolicy()
  const kubernetes =
    config.isolate === 'policies'
      ? (await import('./watch-policy-objects.ts')).watchPolicyObjects(context)
      : undefined

  const unsubscribe = context.effects.subscribe({
    'bridge-configured': () => host?.readLinks(),
    'lease-granted': ({ lease }) => {
      host?.readLinks()
      if (policy.needsPorts && !isPlaceholderLease(lease))
        conntrack.removeEntries(lease.address, 'all')
    },
    'lease-released': ({ lease }) => conntrack.handleLeaseReleased(lease.address.text),
    'other-addresses-covered': ({ addresses }) => {
      // Reread the bridge ports, because a container that has joined another network may have a new port on that
      // network's bridge.
      host?.readLinks()
      for (const address of addresses) conntrack.removeEntries(address, 'unanswered')
    },
    'recheck-starts': () => {
      followPolicy()
      gate.recheck()
    },
  })

  offers.startGate = (leases) => gate.wait(leases)
  offers.policy = {
    containers: createContainerPolicyLister(
      policy,
      firewallTableName(config.protocol) + policyTable.suffix,
    ),
    find: (name) => (kubernetes ?? policy.source).find?.(name) ?? [],
  }
  return {
    async close() {
      unsubscribe()
      await Promise.all([closing, host?.close()])
      await Promise.all([conntrack.close(), kubernetes?.close()])
    },
  }
}

/** Follows the bridge's ports, and whether the kernel can end connections. */
function watchHost(
  context: DaemonContext,
  conntrack: ConntrackCleaner,
): { readLinks(): void; close(): Promise<void> } {
  const links = watchBridgeLinks(context)
  let reported: string | undefined | null = null
  const checking = runRepeatedly(context.clock, async () => {
    const lack = await conntrack.checkKernelModule()
    if (lack !== reported) context.deliver({ type: 'conntrack-checked', lack })
    reported = lack
    return conntrackCheckMs
  })
  return {
    readLinks: links.read,
    close: async () => void (await Promise.all([checking.stop(), links.close()])),
  }
}

export const traceFlow: FlowTraceHook = ({ from, to, port }, { policy, own, ipam, isolate }) => {
  const gateways = ipam.subnets.map(({ prefix }) => gatewayOf(prefix))
  const all = [...own.nextHops, ...gateways]
  const host = { ingress: all, egress: isolate === 'policies' ? all : gateways }
  const connection = { server: to, ...(port && { port }) }
  const [leaving, arriving] = [
    { direction: 'egress', own: from, peer: to } as const,
    { direction: 'ingress', own: to, peer: from } as const,
  ].map(
    (end) =>
      policy &&
      explainPolicy(policy, {
        ...connection,
        ...end,
        isPeerThisHost: includesAddress(host[end.direction], end.peer),
      }),
  )
  return { leaving, arriving }
}

export const metrics: readonly FeatureMetric[] = [
  {
    name: 'starling_policy_dropped_packets_total',
    type: 'counter',
    help: 'Packets that network policy dropped, for each isolated container of this host.',
    labels: { container: 'its name', address: 'its first address', direction: policyDirections },
    read: async ({ policy }) =>
      ((await policy?.containers()) ?? []).flatMap(
        ({ name: container, addresses: [address = ''], ...rules }) =>
          policyDirections
            .filter((direction) => rules[direction].isolated)
            .map((direction) => ({
              labels: { container, address, direction },
              value: rules[direction].droppedPackets,
            })),
      ),
  },
]
