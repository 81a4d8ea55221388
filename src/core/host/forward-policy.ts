/**
 * Maintains the firewall's policy for forwarded packets on Docker hosts. Starling enables IP forwarding, so without
 * this policy the host would also forward traffic that has nothing to do with containers.
 */

import { isLinkLocal } from '../ip/address.ts'
import { outermostPrefixes, type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import type { DesiredForwardPolicy } from '../kernel/resources.ts'
import type { NodeRecord } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { createThrottledCache, type FirewallDeps, firewallResource } from './firewall-resource.ts'
import type { IpForwardingResource } from './ip-forwarding-resource.ts'
import type { KernelResource } from './reconciler.ts'
import { relayInterfaceNameOf } from './tunnel-guard.ts'

export function createForwardPolicyResource(
  context: AgentContext,
  {
    router,
    recheck,
    records,
    subnets,
    extraPrefixes,
  }: FirewallDeps & { readonly records: RecordMap },
  forwarding: IpForwardingResource,
): KernelResource<DesiredForwardPolicy> {
  const { self, bridge } = context.config
  const pools = context.config.pools.map(({ prefix }) => prefix)
  const relay = relayInterfaceNameOf(context)
  const throttledCache = createThrottledCache<Prefix[]>(context, recheck)
  const clusterSourcePrefixes = (): Prefix[] => {
    const { isInSync } = context
    const revision = router.reachableRevision + router.nextHopsRevision
    return throttledCache({ localState: [isInSync], revision }, () => {
      const others = records.records().filter(({ origin }) => origin !== self)
      const routed = isInSync ? [] : router.installedPrefixes
      return sourcePrefixesOfClusterTraffic(
        [...pools, ...router.reachablePrefixes, ...routed],
        others,
      )
    })
  }
  const resource = firewallResource<DesiredForwardPolicy>(context, 'transit', () => {
    if (!forwarding.links) return 'undecided'
    const { switchedOn } = forwarding
    if (router.mode === 'purged') return { pools, switchedOn, traffic: undefined }
    const announced = extraPrefixes()
    const cluster = announced.length > 0 ? clusterSourcePrefixes() : []
    const traffic = { bridge, relay, subnets: subnets(), announced, cluster }
    return { pools, switchedOn, traffic, links: router.host.namesOfAddressedLinks() }
  })
  return {
    ...resource,
    handleOutcome(_, { dropPoliciesSet = [] }) {
      for (const family of dropPoliciesSet) context.note({ code: 'forward-policy-set', family })
    },
  }
}

/** Returns all source prefixes of cluster traffic: the routed prefixes, plus the other hosts' own addresses. */
export const sourcePrefixesOfClusterTraffic = (
  routed: readonly Prefix[],
  others: readonly NodeRecord[],
): Prefix[] =>
  outermostPrefixes([
    ...routed,
    ...others
      .flatMap(({ nextHops, paths }) => [...nextHops, ...(paths?.alternates ?? [])])
      .filter((address) => address.family === 4 || !isLinkLocal(address))
      .map(singleAddressPrefix),
  ])
