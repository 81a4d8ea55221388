/** Computes which forwarded traffic the `openForward` setting lets through other programs' firewall rules. */

import { excludePrefixes } from '../ip/prefix.ts'
import type { RulesToAcceptForwardedTraffic } from '../kernel/resources.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isStarlingBridgeName } from '../text/device-names.ts'
import { createThrottledCache, type FirewallDeps, firewallResource } from './firewall-resource.ts'
import { sourcePrefixesOfClusterTraffic } from './forward-policy.ts'
import type { KernelResource } from './reconciler.ts'
import { relayInterfaceNameOf } from './tunnel-guard.ts'

export function createAcceptRulesResource(
  context: AgentContext,
  {
    router,
    recheck,
    records,
    subnets,
    extraPrefixes,
  }: FirewallDeps & { readonly records: RecordMap },
): KernelResource<RulesToAcceptForwardedTraffic | undefined> {
  const { self, firewall, bridge } = context.config
  const pools = context.config.pools.map(({ prefix }) => prefix)
  const relay = relayInterfaceNameOf(context)
  const throttledCache = createThrottledCache<RulesToAcceptForwardedTraffic>(context, recheck)
  const compute = (): RulesToAcceptForwardedTraffic => {
    // A pool is one rule instead of one for each host. A LAN inside the pool is not part of the cluster, however.
    const routed = [
      ...pools.flatMap((pool) => excludePrefixes(pool, router.locals.networksBesideBridge)),
      ...subnets(),
      ...extraPrefixes(),
      ...router.reachablePrefixes,
      ...(context.isInSync ? [] : router.installedPrefixes),
    ]
    const others = records.records().filter(({ origin }) => origin !== self)
    return {
      bridge,
      ...(relay && { relay }),
      ...(!isStarlingBridgeName(bridge) && { pools }),
      families: pools.map(({ family }) => family),
      subnets: subnets(),
      cluster: sourcePrefixesOfClusterTraffic(routed, others),
      links: [...new Set([...router.host.namesOfAddressedLinks(), ...router.forwardingInterfaces])],
    }
  }
  return firewallResource(context, 'opening', () => {
    if (!firewall?.opensForwarding || bridge === '' || router.mode === 'purged') return undefined
    const localState = [
      subnets(),
      extraPrefixes(),
      context.isInSync,
      router.host.routableAddresses(),
      router.forwardingInterfaces,
    ]
    const revision = router.reachableRevision + router.nextHopsRevision
    return throttledCache({ localState, revision }, compute)
  })
}
