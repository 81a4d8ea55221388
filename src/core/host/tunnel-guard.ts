/** Computes the desired state of the table that guards the tunnel. */

import { gatewayOf } from '../ip/pool.ts'
import { outermostPrefixes } from '../ip/prefix.ts'
import { type TunnelGuardConfig, tunnelGuardTable } from '../kernel/tables/tunnel-guard.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import { createThrottledCache, type FirewallDeps, nftTableResource } from './firewall-resource.ts'
import type { KernelResource } from './reconciler.ts'
import type { RuleLag } from './rule-lag.ts'

/** A tenant that cannot decide, as on a host without a subnet, must not hold up the tunnel for good. */
const tenantWaitMsMax = 5_000

/**
 * Returns the name of the WireGuard device if this host may relay traffic between other hosts, and otherwise undefined.
 */
export const relayInterfaceNameOf = ({ config }: AgentContext): string | undefined =>
  config.encryption?.advertised.isRelay ? config.wireguardDevice : undefined

export function createTunnelGuardResource(
  context: AgentContext,
  { router, recheck, subnets, activeSubnets, extraPrefixes, survey }: FirewallDeps,
  lag: RuleLag,
  hasUndecidedTenant: () => boolean,
): KernelResource {
  const { tunnel, bridge, port: probePort } = context.config
  const { paths } = router
  const throttledCache = createThrottledCache<TunnelGuardConfig>(context, recheck)
  let waitEndsAt: Millis | undefined
  /**
   * A device from an earlier run has a guard from that run, which holds rules of the tenants too. Writing or removing
   * it before they are known again would lose them.
   */
  const isAwaitingTenant = (): boolean => {
    if (!router.knowsPaths) return false
    waitEndsAt ??= paths.tunnelDevice ? context.now + tenantWaitMsMax : 0
    if (context.now < waitEndsAt && hasUndecidedTenant()) {
      recheck.dueBy(waitEndsAt)
      return true
    }
    waitEndsAt = 0
    return false
  }
  const resource = nftTableResource(context, tunnelGuardTable, () => {
    const isOff = !tunnel || router.mode === 'purged'
    lag.isPostponed = !isOff && isAwaitingTenant()
    if (lag.isPostponed) return 'undecided'
    if (isOff || !paths.needsTunnelDevice) return undefined
    if (!router.knowsPaths) return 'undecided'
    const sources = subnets()
    const announced = extraPrefixes()
    const untracked = survey.untrackedFamilies(tunnel.port)
    // Without a bridge, disable the tunnel's source NAT by passing no gateways. The NAT rules need the bridge to
    // exempt containers' packets. Without the exemption, NAT would give a container's spoofed packet a valid source
    // address.
    const gateways = bridge === '' ? [] : activeSubnets().map(gatewayOf)
    const nextHops = paths.ownUnderlay?.nextHops
    const compute = (): TunnelGuardConfig => {
      const { allowedTunnelSenders } = paths
      return {
        port: tunnel.port,
        device: tunnel.device,
        senders: allowedTunnelSenders,
        gateways,
        bridge,
        probePort,
        nextHops,
        hosts: paths.tunnelPeerAddresses,
        sources: outermostPrefixes(sources),
        inside: outermostPrefixes([...sources, ...announced, ...lag.readPrefixes()]),
        isTracked: allowedTunnelSenders.some(({ address }) => !untracked.includes(address.family)),
      }
    }
    const revision = paths.tunnelRevision + router.reachableRevision
    return throttledCache(
      { localState: [sources, announced, gateways, untracked, nextHops], revision },
      compute,
    )
  })
  return lag.watch(resource, ({ inside }) => inside)
}
