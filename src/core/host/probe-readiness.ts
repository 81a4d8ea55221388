/** Checks whether this host's routes, firewall rules and devices are ready for probing a candidate path. */

import { gatewayOf } from '../ip/pool.ts'
import { contains, type Prefix } from '../ip/prefix.ts'
import { isSameRouteTarget } from '../kernel/reconcile-route.ts'
import { killSwitchTable } from '../kernel/tables/kill-switch.ts'
import { tunnelGuardTable } from '../kernel/tables/tunnel-guard.ts'
import { isEncrypted, type PathCandidate } from '../paths/candidates.ts'
import type { PathTable } from '../paths/path-table.ts'
import type { PathToPeer } from '../paths/path-to-peer.ts'
import type { ProbeReadiness } from '../paths/probe.ts'
import type { Router } from '../routing/router.ts'
import type { Reconciler } from './reconciler.ts'
import { wireguardPeerKeyOf } from './wireguard-device.ts'

export function checkPathCanBeProbed(
  path: PathToPeer,
  candidate: PathCandidate,
  router: Router,
  reconciler: Reconciler,
): ProbeReadiness {
  const { subnet, testRoute, family } = path
  const { paths, host, rib, kernel, checks } = router
  const { keyOf, routeFor: wantedAt } = router.wanted
  const own = paths.ownSubnetOf(family)
  if (!subnet || !own) return 'unready'
  const wouldLoopIntoTunnel =
    candidate.kind === 'vxlan' &&
    rib.covering(candidate.far).some((prefix) => paths.routeTargetFor(prefix))
  // `isLocal` means that probes to the peer's bridge address would never leave this host, because a subnet conflict
  // has given us the same address. With `sharesGateway` set, probes use other addresses and are not affected.
  const isLocal = host.hasAddress(gatewayOf(subnet)) && !path.sharesGateway
  if (wouldLoopIntoTunnel || isLocal || checks.usage.whyUnused(keyOf(subnet))) return 'unable'
  const key = keyOf(testRoute ?? subnet)
  const wanted = wantedAt(key)
  const owned = kernel.fib.ownedRoute(key)
  const isRouted =
    wanted && owned && isSameRouteTarget(wanted.target, owned.target) && !kernel.isInFlight(key)
  if (!isRouted || !host.hasAddress(path.probeAddressIn(own))) return 'unready'
  return canProbesPass(path, candidate, paths, reconciler) ? 'ready' : 'unready'
}

function canProbesPass(
  path: PathToPeer,
  candidate: PathCandidate,
  paths: PathTable,
  reconciler: Reconciler,
): boolean {
  const covers = (prefix: Prefix) => path.subnet && contains(prefix, path.subnet)
  if (isEncrypted(candidate)) {
    const key = wireguardPeerKeyOf(path, candidate, paths)
    const carries = (prefix: Prefix) =>
      path.trial ? prefix.text === path.testRoute?.text : covers(prefix)
    const peers = reconciler.observed('wireguard')?.peers
    // Just after a restart, we have not read WireGuard's `peers` yet. Assume that the peer is still configured, unless
    // we are trying a new endpoint.
    const hasPeer =
      peers?.some(({ publicKey, allowed }) => publicKey === key && allowed.some(carries)) ??
      !path.trial
    return candidate.ifindex !== 0 && hasPeer
  }
  if (reconciler.observed(killSwitchTable)?.covered.some(covers)) return false
  const guard = reconciler.observed(tunnelGuardTable)
  if (candidate.kind === 'direct' || !guard) return true
  return guard.senders.some(
    ({ address, prefix }) => address.text === candidate.far.text && covers(prefix),
  )
}
