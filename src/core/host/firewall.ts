/** Computes the desired state of starling's own firewall rules, as resources for the reconciler to apply. */

import type { Family } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import { outermostPrefixes, type Prefix } from '../ip/prefix.ts'
import { type DesiredMasqueradeState, masqueradeTable } from '../kernel/tables/masquerade.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import { type TunnelGuardConfig, tunnelGuardTable } from '../kernel/tables/tunnel-guard.ts'
import type { Router } from '../routing/router.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { KernelResource } from './reconciler.ts'

/**
 * Minimum interval between firewall updates caused by changes on other nodes. It batches the updates, since a thousand
 * nodes may join at once.
 */
const firewallThrottleMs = 1_000

export interface FirewallDeps {
  readonly router: Router
  /** When this timer fires, the reconciler recomputes the desired firewall rules. */
  readonly recheck: Timer
  readonly survey: { untrackedFamilies(port: number): Family[] }
  /** The subnets in which this host's containers have addresses. */
  subnets(): readonly Prefix[]
  /**
   * The subnets from which this host assigns addresses to new containers. Unlike `subnets`, this excludes any that
   * another node has taken over.
   */
  activeSubnets(): readonly Prefix[]
  extraPrefixes(): readonly Prefix[]
}

/**
 * Creates the rules that masquerade traffic leaving the cluster. Traffic to an unclaimed pool address is masqueraded
 * too, because the address may belong to a LAN host that has no route back to containers.
 */
export function createMasqueradeResource(
  context: AgentContext,
  { router, recheck, subnets, extraPrefixes }: FirewallDeps,
): KernelResource {
  const { firewall, bridge, port: probePort } = context.config
  const throttledCache = createThrottledCache<DesiredMasqueradeState>(context, recheck)
  return nftTableResource(context, masqueradeTable, () => {
    if (!firewall?.masquerades || router.mode === 'purged') return undefined
    const { isInSync } = context
    const sources = subnets()
    if (!isInSync && sources.length === 0) return 'undecided'
    const accepted = firewall.accepted.filter(
      (prefix) => !router.locals.overlapsHostNetwork(prefix),
    )
    const own = [...sources, ...extraPrefixes(), ...accepted, ...firewall.internalPrefixes]
    // Until this node is in sync, it may not know all of the cluster's subnets, so count the routes already in the
    // kernel (`installedPrefixes`) as inside the cluster too. Waiting for peers instead would delay containers'
    // outbound access after a restart.
    const compute = () => ({
      sources,
      inside: outermostPrefixes([
        ...own,
        ...router.reachablePrefixes,
        ...(isInSync ? [] : router.installedPrefixes),
      ]),
      bridge,
      probePort,
    })
    return throttledCache(
      { localState: [own, isInSync], revision: router.reachableRevision },
      compute,
    )
  })
}

/**
 * Returns the name of the WireGuard device if this host may relay traffic between other hosts, and otherwise undefined.
 */
export const relayInterfaceNameOf = ({ config }: AgentContext): string | undefined =>
  config.encryption?.advertised.isRelay ? config.wireguardDevice : undefined

export function createTunnelGuardResource(
  context: AgentContext,
  { router, recheck, subnets, activeSubnets, extraPrefixes, survey }: FirewallDeps,
): KernelResource {
  const { tunnel, bridge, port: probePort } = context.config
  const { paths } = router
  const throttledCache = createThrottledCache<TunnelGuardConfig>(context, recheck)
  return nftTableResource(context, tunnelGuardTable, () => {
    if (!tunnel || !paths.needsTunnelDevice || router.mode === 'purged') return undefined
    if (!router.knowsPaths) return 'undecided'
    const sources = subnets()
    const announced = extraPrefixes()
    const untracked = survey.untrackedFamilies(tunnel.port)
    // Without a bridge, disable the tunnel's source NAT by passing no gateways. The NAT rules need the bridge to
    // exempt containers' packets. Without the exemption, NAT would give a container's spoofed packet a valid source
    // address.
    const gateways = bridge === '' ? [] : activeSubnets().map(gatewayOf)
    const compute = (): TunnelGuardConfig => {
      const { allowedTunnelSenders } = paths
      return {
        port: tunnel.port,
        device: tunnel.device,
        senders: allowedTunnelSenders,
        gateways,
        bridge,
        probePort,
        hosts: paths.tunnelPeerAddresses,
        sources: outermostPrefixes(sources),
        inside: outermostPrefixes([...sources, ...announced, ...router.reachablePrefixes]),
        isTracked: allowedTunnelSenders.some(({ address }) => !untracked.includes(address.family)),
      }
    }
    const revision = paths.tunnelRevision + router.reachableRevision
    return throttledCache(
      { localState: [sources, announced, gateways, untracked], revision },
      compute,
    )
  })
}

/** Creates a resource for an nftables table. `desired` returns undefined if the table must not exist. */
export const nftTableResource = <State>(
  context: AgentContext,
  table: NftTableDefinition<State>,
  desired: KernelResource<State | undefined>['desired'],
): KernelResource<State | undefined> & { readonly table: NftTableDefinition } => ({
  ...firewallResource(context, table.part, desired),
  table,
})

export function firewallResource<T>(
  context: AgentContext,
  part: string,
  desired: KernelResource<T>['desired'],
): KernelResource<T> {
  return {
    backoff: { minMs: 1_000, maxMs: 60_000 },
    writeIntervalMsMin: 250,
    recheckMs: 30_000,
    desired,
    handleOutcome(_, { restored = [] }) {
      if (restored.length > 0) context.note({ code: 'firewall-restored', part })
    },
    problem: ({ error, isProgramMissing }) => ({
      code: 'firewall-failed',
      part,
      error,
      ...(isProgramMissing && { isProgramMissing }),
    }),
  }
}

interface CacheInputs {
  readonly localState: readonly unknown[]
  /**
   * A counter that increases on each relevant change to other nodes' state. It tells `createThrottledCache` that the
   * cached value needs recomputing.
   */
  readonly revision: number
}

/**
 * Caches a computed value. A change to `localState` recomputes the value immediately. A change to `revision`, which
 * tracks other nodes' state, recomputes it at most once per `throttleMs`. Throttling is off while a command is waiting
 * for the kernel to be updated.
 */
export function createThrottledCache<T>(
  context: AgentContext,
  recheck: Timer,
  throttleMs = firewallThrottleMs,
): (inputs: CacheInputs, compute: () => T) => T {
  let last: (CacheInputs & { readonly value: T; readonly until: Millis }) | undefined
  return (inputs, compute) => {
    const isStale = inputs.revision !== last?.revision
    const isDue = context.isKernelAwaited || context.now >= (last?.until ?? 0)
    if (!last || !isDeepEqual(inputs.localState, last.localState) || (isStale && isDue)) {
      const fresh = compute()
      // Keep the old object if the new one is equal. The reconciler compares this value very often, and comparing an
      // object with itself is instant.
      const value = last && isDeepEqual(last.value, fresh) ? last.value : fresh
      last = { ...inputs, value, until: context.now + throttleMs }
    } else if (isStale) recheck.dueBy(last.until)
    return last.value
  }
}
