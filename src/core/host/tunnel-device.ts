/** Maintains the VXLAN device that encapsulates packets for hosts behind routers. One device serves all of them. */

import { gatewayOf } from '../ip/pool.ts'
import type { DesiredResources, DesiredTunnelState } from '../kernel/resources.ts'
import { tunnelGuardTable } from '../kernel/tables/tunnel-guard.ts'
import { minimumMtuByFamily } from '../paths/candidates.ts'
import { addressForPathTests } from '../paths/path-to-peer.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { FirewallDeps } from './firewall-resource.ts'
import { type KernelResource, matchesObservedState } from './reconciler.ts'

/**
 * How long the tunnel device is kept once it is unused. Without the delay, a flapping host would cause the device to
 * be deleted and recreated repeatedly.
 */
const unusedDeviceLingerMs = 5_000

export function createTunnelResource(
  context: AgentContext,
  { router, recheck }: FirewallDeps,
): KernelResource<DesiredResources['tunnel']> {
  const { tunnel } = context.config
  const { paths, host } = router
  let unusedSince: Millis | undefined
  const isConfigured = ({ mtu, gateways, trialAddresses }: DesiredTunnelState): boolean => {
    const { tunnelDevice } = paths
    if (!tunnelDevice?.up || tunnelDevice.mtu !== mtu) return false
    return [...gateways, ...trialAddresses].every((address) =>
      host.hasAddressOnLink(tunnelDevice, address),
    )
  }
  return {
    backoff: { minMs: 1_000, maxMs: 60_000 },
    dependsOn: [tunnelGuardTable.name],
    desired() {
      if (!tunnel || router.mode === 'purged') return undefined
      if (paths.needsTunnelDevice || !paths.tunnelDevice) unusedSince = undefined
      if (!paths.needsTunnelDevice && !paths.tunnelDevice) return undefined
      if (!router.knowsPaths) return 'undecided'
      if (paths.needsTunnelDevice) {
        const mtu = paths.tunnelDeviceMtu
        // Leave out a subnet if the device's MTU is too small for its address family. The kernel disables IPv6 on a
        // device with an MTU below 1280.
        const subnets = paths.subnets.filter(({ family }) => mtu >= minimumMtuByFamily[family])
        return {
          port: tunnel.port,
          mtu,
          gateways: subnets.map(gatewayOf),
          trialAddresses: subnets.map(addressForPathTests),
        }
      }
      unusedSince ??= context.now
      if (context.now >= unusedSince + unusedDeviceLingerMs) return undefined
      recheck.dueBy(unusedSince + unusedDeviceLingerMs)
      return 'undecided'
    },
    // Provide `isInKernel` only if tunnels are enabled, because the check needs the tunnel settings. With tunnels
    // disabled, the kernel adapter removes any leftover device.
    ...(tunnel && {
      isInKernel: (desired, observed) =>
        desired
          ? isConfigured(desired) && matchesObservedState(desired, observed)
          : !paths.tunnelDevice,
    }),
    problem: ({ error }) => ({ code: 'tunnel-failed', error }),
  }
}
