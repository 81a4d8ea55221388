/** Computes the desired state of starling's own firewall rules, as resources for the reconciler to apply. */

import type { Family } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import { outermostPrefixes, type Prefix } from '../ip/prefix.ts'
import type { DesiredResources } from '../kernel/resources.ts'
import { type TunnelGuardConfig, tunnelGuardTable } from '../kernel/tables/guard.ts'
import { type DesiredMasqueradeState, masqueradeTable } from '../kernel/tables/masquerade.ts'
import type { NftTableDefinition } from '../kernel/tables/table.ts'
import type { AgentContext } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { isOwnBridge } from '../text/device-names.ts'
import type { KernelResource } from './reconciler.ts'
import type { Router } from './router.ts'

/**
 * Minimum interval between firewall updates caused by changes on other nodes. It batches the updates, since a thousand
 * nodes may join at once.
 */
const firewallFollowMs = 1_000

export interface FirewallDeps {
  readonly router: Router
  /** When this timer fires, the reconciler recomputes the desired firewall rules. */
  readonly recheck: Timer
  readonly survey: { untracked(port: number): Family[] }
  /** The subnets in which this host's containers have addresses. */
  subnets(): readonly Prefix[]
  /**
   * The subnets from which this host assigns addresses to new containers. Unlike `subnets`, this excludes any that
   * another node has taken over.
   */
  served(): readonly Prefix[]
  extras(): readonly Prefix[]
}

/**
 * Creates the resource that masquerades traffic leaving the cluster. Only destinations that belong to a node are
 * exempt. The rest of the pool is masqueraded too, because it may overlap the LAN, whose hosts have no route back to
 * containers.
 */
export function createMasqueradeResource(
  context: AgentContext,
  { router, recheck, subnets, extras }: FirewallDeps,
): KernelResource {
  const { firewall, bridge, port: probePort } = context.config
  const follow = createThrottledCache<DesiredMasqueradeState>(context, recheck)
  return nftTableResource(context, masqueradeTable, () => {
    if (!firewall?.masquerades || router.mode === 'purged') return undefined
    const { isInSync } = context
    const sources = subnets()
    if (!isInSync && sources.length === 0) return 'undecided'
    const accepted = firewall.accepted.filter((prefix) => !router.locals.touches(prefix))
    const own = [...sources, ...extras(), ...accepted, ...firewall.inside]
    // Write the rules without waiting for peers, so that containers have outbound access right after a restart. Until
    // this node is in sync, it may not know all of the cluster's subnets. To fill the gap, treat the destinations of
    // the previous run's routes as inside the cluster.
    const compute = () => ({
      sources,
      inside: outermostPrefixes([...own, ...router.reachable, ...(isInSync ? [] : router.routed)]),
      bridge,
      probePort,
    })
    return follow({ own: [own, isInSync], revision: router.reachableRevision }, compute)
  })
}

export function createAcceptRulesResource(
  context: AgentContext,
  router: Router,
): KernelResource<DesiredResources['opening']> {
  const { firewall, bridge, pools } = context.config
  const relay = relayInterfaceNameOf(context)
  const opening = {
    bridge,
    ...(relay && { relay }),
    ...(!isOwnBridge(bridge) && { pools: pools.map(({ prefix }) => prefix) }),
    families: pools.map(({ prefix }) => prefix.family),
  }
  const isOn = firewall?.opens && bridge !== ''
  return firewallResource(context, 'opening', () =>
    isOn && router.mode !== 'purged' ? opening : undefined,
  )
}

/**
 * Returns the name of the WireGuard device if this host may relay traffic between other hosts, and otherwise undefined.
 */
export const relayInterfaceNameOf = ({ config }: AgentContext): string | undefined =>
  config.encryption?.offer.isRelay ? config.wireguardDevice : undefined

export function createTunnelGuardResource(
  context: AgentContext,
  { router, recheck, subnets, served, extras, survey }: FirewallDeps,
): KernelResource {
  const { tunnel, bridge, port: probePort } = context.config
  const { paths } = router
  const follow = createThrottledCache<TunnelGuardConfig>(context, recheck)
  return nftTableResource(context, tunnelGuardTable, () => {
    if (!tunnel || !paths.needsDevice || router.mode === 'purged') return undefined
    if (!router.knowsPaths) return 'undecided'
    const sources = subnets()
    const announced = extras()
    const untracked = survey.untracked(tunnel.port)
    // The tunnel's source NAT uses these gateway addresses. If starling manages no bridge, disable the NAT by leaving
    // the list empty. Without a bridge, the rules cannot tell a sender outside the cluster from a container that
    // spoofs its address.
    const gateways = bridge === '' ? [] : served().map(gatewayOf)
    const compute = (): TunnelGuardConfig => {
      const { senders } = paths
      return {
        port: tunnel.port,
        device: tunnel.device,
        senders,
        gateways,
        bridge,
        probePort,
        hosts: paths.wrappedHosts,
        sources: outermostPrefixes(sources),
        inside: outermostPrefixes([...sources, ...announced, ...router.reachable]),
        isTracked: senders.some(({ address }) => !untracked.includes(address.family)),
      }
    }
    const revision = paths.revision + router.reachableRevision
    return follow({ own: [sources, announced, gateways, untracked], revision }, compute)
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
    spacingMs: 250,
    recheckMs: 30_000,
    desired,
    applied(_, { restored = [] }) {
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

interface Inputs {
  readonly own: readonly unknown[]
  /**
   * A counter that increases on each relevant change to other nodes' state. It tells `createThrottledCache` that the
   * cached value needs recomputing.
   */
  readonly revision: number
}

/**
 * Caches a computed value. It is recomputed immediately when local state (`own`) changes. When other nodes' state
 * (`revision`) changes, it is recomputed at most once per `followMs`. That limit is lifted while a command is waiting
 * for the kernel to be updated.
 */
export function createThrottledCache<T>(
  context: AgentContext,
  recheck: Timer,
  followMs = firewallFollowMs,
): (inputs: Inputs, compute: () => T) => T {
  let last: (Inputs & { readonly value: T; readonly until: Millis }) | undefined
  return (inputs, compute) => {
    const isStale = inputs.revision !== last?.revision
    const isDue = context.isKernelAwaited || context.now >= (last?.until ?? 0)
    if (!last || !isEqual(inputs.own, last.own) || (isStale && isDue)) {
      const fresh = compute()
      // Keep the old object if the new one is equal. The reconciler compares this value very often, and comparing an
      // object with itself is instant.
      const value = last && isEqual(last.value, fresh) ? last.value : fresh
      last = { ...inputs, value, until: context.now + followMs }
    } else if (isStale) recheck.dueBy(last.until)
    return last.value
  }
}
