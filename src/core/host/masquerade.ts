/** Computes the desired state of the table that masquerades traffic leaving the cluster. */

import { outermostPrefixes } from '../ip/prefix.ts'
import { type DesiredMasqueradeState, masqueradeTable } from '../kernel/tables/masquerade.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { createThrottledCache, type FirewallDeps, nftTableResource } from './firewall-resource.ts'
import type { KernelResource } from './reconciler.ts'
import type { RuleLag } from './rule-lag.ts'

/**
 * Creates the rules that masquerade traffic leaving the cluster. Traffic to an unclaimed pool address is masqueraded
 * too, because the address may belong to a LAN host that has no route back to containers.
 */
export function createMasqueradeResource(
  context: AgentContext,
  { router, recheck, subnets, extraPrefixes }: FirewallDeps,
  lag: RuleLag,
): KernelResource {
  const { firewall, bridge, port: probePort } = context.config
  const throttledCache = createThrottledCache<DesiredMasqueradeState>(context, recheck)
  const resource = nftTableResource(context, masqueradeTable, () => {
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
        ...lag.readPrefixes(),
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
  return lag.watch(resource, ({ inside }) => inside)
}
