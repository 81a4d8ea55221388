/** Computes the desired state of the WireGuard device and its peers, for the reconciler to apply. */

import type { Address } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import { containsAddress, type Prefix } from '../ip/prefix.ts'
import type { DesiredResources, DesiredWireguardState, WireguardPeer } from '../kernel/resources.ts'
import {
  isEncrypted,
  minimumMtuByFamily,
  type PathCandidate,
  wireguardOverheadBytes,
} from '../paths/candidates.ts'
import type { WireguardHandshakeMonitor } from '../paths/encryption/wireguard-handshake-monitor.ts'
import type { PathFinder } from '../paths/path-finder.ts'
import type { PathTable } from '../paths/path-table.ts'
import { addressForPathTests, type PathToPeer } from '../paths/path-to-peer.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { UnderlayInfo } from '../records/record.ts'
import type { Router } from '../routing/router.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { createThrottledCache, type FirewallDeps } from './firewall-resource.ts'
import { type KernelResource, matchesObservedState } from './reconciler.ts'

/**
 * The WireGuard keepalive interval. It is below 30 s, because NAT routers commonly forget an idle UDP flow after that
 * long.
 */
const keepaliveSeconds = 25
const updateThrottleMs = 50
const pollIntervalMs = 30_000

interface WireguardResourceDeps extends FirewallDeps {
  readonly finder: PathFinder
  readonly own: OwnRecord
}

export function createWireguardResource(
  context: AgentContext,
  { router, recheck, finder, own }: WireguardResourceDeps,
): KernelResource<DesiredResources['wireguard']> {
  const { encryption, wireguardDevice = '' } = context.config
  const { paths, host } = router
  const { handshakes } = finder
  const throttledCache = createThrottledCache<DesiredWireguardState>(
    context,
    recheck,
    updateThrottleMs,
  )
  let wasUserspace = false
  const isInCachedState = (desired: DesiredWireguardState | undefined): boolean => {
    const device = host.linkNamed(wireguardDevice)
    if (!desired || !device) return !desired && !device
    return (
      device.up &&
      device.mtu === desired.mtu &&
      [...desired.gateways, ...desired.trialAddresses].every((one) =>
        host.hasAddressOnLink(device, one),
      )
    )
  }
  return {
    backoff: { minMs: 250, maxMs: 10_000 },
    // Poll, because the kernel sends no notifications about WireGuard peers.
    get recheckMs() {
      return handshakes.nextCounterReadInMs ?? pollIntervalMs
    },
    desired() {
      if (!encryption || router.mode === 'purged') return undefined
      const { ownUnderlay, subnets, encryptedRevision: revision } = paths
      // Leave the WireGuard device alone until this node is in sync with the cluster. The node records restored from
      // disk may be incomplete, and a peer list built from them could omit working peers.
      if (!ownUnderlay || !router.knowsPaths) return 'undecided'
      return throttledCache({ localState: [ownUnderlay, subnets], revision }, () => ({
        port: encryption.advertised.port,
        // Never go below IPv6's minimum MTU, or the kernel disables IPv6 on the device.
        mtu: Math.max(
          minimumMtuByFamily[6],
          (ownUnderlay.paths?.mtu || 1_500) - wireguardOverheadBytes,
        ),
        gateways: subnets.map(gatewayOf),
        trialAddresses: subnets.map(addressForPathTests),
        peers: desiredPeers(router, handshakes, ownUnderlay),
      }))
    },
    isInCachedState,
    isInKernel: (desired, observed) =>
      isInCachedState(desired) && (!desired || matchesObservedState(desired, observed)),
    handleOutcome(desired, { error, isUserspace = false, counters = [] }) {
      if (!error) handshakes.handleByteCounters(counters)
      if (!desired || error) return
      if (isUserspace && !wasUserspace) context.note({ code: 'encryption-in-userspace' })
      wasUserspace = isUserspace
      if (isUserspace === own.wireguard.isUserspace) return
      own.wireguard = { ...own.wireguard, isUserspace }
      finder.handleOwnUnderlayChange()
    },
    problem: ({ error, isProgramMissing }) => ({
      code: 'encryption-failed',
      error,
      ...(isProgramMissing && { isProgramMissing }),
    }),
  }
}

/**
 * Returns the public key of the WireGuard peer to which a candidate path sends its packets: the relay if there is one,
 * and otherwise the destination host.
 */
export function wireguardPeerKeyOf(
  { record }: PathToPeer,
  candidate: PathCandidate,
  paths: PathTable,
): string | undefined {
  if (candidate.kind !== 'relay') return record.wireguard?.publicKey
  return paths.toNode(candidate.relay).find((leg) => leg.current?.kind === 'wireguard')?.record
    .wireguard?.publicKey
}

/**
 * Returns the desired WireGuard peers. A host remains a peer even while its traffic goes through a relay, so that a
 * WireGuard session exists for probing the direct path.
 */
function desiredPeers(
  { paths, announced }: Router,
  handshakes: WireguardHandshakeMonitor,
  here: UnderlayInfo,
): WireguardPeer[] {
  // True if the address is outside the prefixes that we route to other nodes. A peer's endpoint must pass this test,
  // or WireGuard's own packets could loop back into the device.
  const isOutsideRoutedPrefixes = (address: Address) =>
    !announced.covering(address).some((prefix) => paths.routeTargetFor(prefix))
  const peerPrefixes = [...paths.encrypted].flatMap((path) => {
    const { current, trial, testRoute } = path
    return [
      ...(current
        ? [{ key: wireguardPeerKeyOf(path, current, paths), prefixes: encryptedPrefixesOf(path) }]
        : []),
      ...(trial && testRoute
        ? [{ key: wireguardPeerKeyOf(path, trial, paths), prefixes: [testRoute] }]
        : []),
    ]
  })
  const prefixesByPeerKey = Map.groupBy(peerPrefixes, ({ key }) => key)
  const direct = [...paths.encrypted].filter(
    ({ candidates }) => candidates[0]?.kind === 'wireguard',
  )
  return [...Map.groupBy(direct, ({ node }) => node).values()].flatMap((own) => {
    const { candidates: [best] = [], record } = own[0] ?? {}
    if (best?.kind !== 'wireguard' || !record?.wireguard) return []
    const { publicKey, port } = record.wireguard
    const isKeptAlive =
      (here.nat && !record.nat) || own.some((path) => handshakes.isMonitored(path))
    return {
      publicKey,
      allowed: prefixesByPeerKey.get(publicKey)?.flatMap(({ prefixes }) => prefixes) ?? [],
      endpoints: best.endpoints
        .filter(isOutsideRoutedPrefixes)
        .map((address) => ({ address, port })),
      keepaliveSeconds: isKeptAlive ? keepaliveSeconds : 0,
      failures: Math.max(...own.map(({ failures }) => failures)),
    }
  })
}

const encryptedPrefixesOf = ({ prefixes, current }: PathToPeer): Prefix[] =>
  [...prefixes.values()].filter(
    (prefix) => isEncrypted(current) && !containsAddress(prefix, current.far),
  )
