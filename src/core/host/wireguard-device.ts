/** The resource for the WireGuard device and its peers. */

import type { OwnRecord } from '../cluster/own-record.ts'
import type { Context } from '../context.ts'
import type { Address } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import { holds } from '../ip/prefix.ts'
import type { Underlay } from '../paths/candidates.ts'
import { isEncrypted, mtuMin, wireguardOverhead } from '../paths/candidates.ts'
import type { Path } from '../paths/path.ts'
import type { Paths } from '../paths/paths.ts'
import { follower } from './firewall.ts'
import type { Resource } from './reconciler.ts'
import { isObserved } from './reconciler.ts'
import type { Resources, WireguardPeer, WireguardState } from './resources.ts'
import type { Router } from './router.ts'

/** Below the 30 s for which NAT commonly remembers a UDP flow. */
const keepaliveSeconds = 25
const followMs = 50

/** `offerChanged` is called when the device turns out to be of another kind than `own` says. */
export function wireguardResource(
  context: Context,
  router: Router,
  own: OwnRecord,
  offerChanged: () => void,
): Resource<Resources['wireguard']> {
  const { encryption, wireguardDevice = '' } = context.config
  const { paths, host } = router
  const follow = follower<WireguardState>(context, followMs)
  let wasUserspace = false
  const isShown = (desired: WireguardState | undefined): boolean => {
    const device = host.linkNamed(wireguardDevice)
    if (!desired || !device) return !desired && !device
    return (
      device.up &&
      device.mtu === desired.mtu &&
      desired.gateways.every((one) => host.hasOn(device, one))
    )
  }
  return {
    backoff: { minMs: 250, maxMs: 10_000 },
    // The kernel reports no change of a peer.
    recheckMs: 30_000,
    desired() {
      if (!encryption || router.mode === 'purged') return undefined
      const { here, subnets, encryptedRevision: revision } = paths
      // Stored records may lack peers that the device has.
      if (!here || !router.knowsPaths) return 'undecided'
      return follow({ own: [here, subnets], revision }, () => ({
        port: encryption.offer.port,
        // The kernel switches IPv6 off on a smaller device.
        mtu: Math.max(mtuMin[6], (here.paths?.mtu || 1_500) - wireguardOverhead),
        gateways: subnets.map(gatewayOf),
        peers: peersOf(router, here),
      }))
    },
    isShown,
    isInKernel: (desired, observed) =>
      isShown(desired) && (!desired || isObserved(desired, observed)),
    applied(desired, { error, isUserspace = false }) {
      if (!desired || error) return
      if (isUserspace && !wasUserspace) context.note({ code: 'encryption-in-userspace' })
      wasUserspace = isUserspace
      if (isUserspace === own.wireguard.isUserspace) return
      own.wireguard = { ...own.wireguard, isUserspace }
      offerChanged()
    },
    problem: ({ error, isProgramMissing }) => ({
      ...{ code: 'encryption-failed', error },
      ...(isProgramMissing && { isProgramMissing }),
    }),
  }
}

/** The public key of the peer that carries the path's packets. */
export function peerKeyOf({ current, record }: Path, paths: Paths): string | undefined {
  if (current?.kind !== 'relay') return record.wireguard?.publicKey
  return paths.to(current.relay).find((leg) => leg.current?.kind === 'wireguard')?.record.wireguard
    ?.publicKey
}

function peersOf({ paths, announced }: Router, here: Underlay): WireguardPeer[] {
  // Outer packets must not be routed into the device.
  const isOutside = (address: Address) =>
    !announced.covering(address).some((prefix) => paths.target(prefix))
  return [...Map.groupBy(paths.encrypted, (path) => peerKeyOf(path, paths)).values()].flatMap(
    (carried) => {
      const own = carried.filter(({ current }) => current?.kind === 'wireguard')
      const { current, record } = own[0] ?? {}
      if (current?.kind !== 'wireguard' || !record?.wireguard) return []
      const { publicKey, port } = record.wireguard
      return {
        publicKey,
        allowed: carried.flatMap(routedBy),
        endpoints: current.endpoints.filter(isOutside).map((address) => ({ address, port })),
        keepaliveSeconds: here.nat && !record.nat ? keepaliveSeconds : 0,
        failures: Math.max(...own.map(({ failures }) => failures)),
      }
    },
  )
}

const routedBy = ({ prefixes, current }: Path): Prefix[] =>
  [...prefixes.values()].filter((prefix) => isEncrypted(current) && !holds(prefix, current.far))
