/**
 * Recomputes the possible ways to reach a host (a path's candidates), and chooses which to use until probes find a
 * better one.
 */

import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type { EncapsulationReason, RouteTarget } from '../kernel/route.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import { areSeparatedByNat } from '../records/nat-sites.ts'
import type { NodeId, UnderlayInfo } from '../records/record.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import {
  directPathCandidate,
  encryptedPathCandidates,
  isEncrypted,
  matchesRouteTarget,
  type PathCandidate,
  tunnelPathCandidates,
} from './candidates.ts'
import type { AnnouncedNextHop, NextHopReachability } from './next-hop-cache.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { EncryptionRefusalReason } from './path-view.ts'

export interface PathCandidateContext {
  readonly config: CoreConfig
  readonly host: HostInterfaces
  readonly peers: ConnectedPeers
  /**
   * This host's addresses and settings on the underlying network. Undefined until the kernel has reported which
   * interface is the uplink.
   */
  readonly here: UnderlayInfo | undefined
  readonly hop: AnnouncedNextHop
  readonly reachability: NextHopReachability
  /** The target of our route to the remote host, as currently installed in the kernel. */
  readonly installedTarget: RouteTarget | undefined
  /** The relay node that probing chose for this path. The choice may date from before the agent restarted. */
  readonly fallbackRelay: NodeId | undefined
  underlayOf(node: NodeId): UnderlayInfo | undefined
}

export function updatePathCandidates(path: PathToPeer, facts: PathCandidateContext): void {
  const { config, installedTarget } = facts
  const isNew = !path.current
  const ours = facts.here?.wireguard ?? config.encryption?.advertised
  const theirs = path.record.wireguard
  if ((ours && theirs) || ours?.isRequired || theirs?.isRequired)
    updateEncryptedCandidates(path, facts)
  else updatePlaintextCandidates(path, facts)
  const { current, candidates, trial } = path
  // `trial` is the candidate path that is being tested. Look it up again among the recomputed candidates, because the
  // remote host's address may have changed.
  path.trial = trial && candidates.find(({ id }) => id === trial.id)
  const own = facts.here?.nat
  const other = path.record.nat
  path.crossesSites = !!own && !!other && own.site !== other.site
  const mtu = installedTarget && 'mtu' in installedTarget ? installedTarget.mtu : undefined
  const isFound =
    isNew &&
    current &&
    mayStayOnFallback(path, config) &&
    matchesRouteTarget(current, installedTarget)
  if (isFound && mtu && mtu < current.mtu && !config.mtu) path.measuredMtu = mtu
}

function updateEncryptedCandidates(path: PathToPeer, facts: PathCandidateContext): void {
  const { config, peers, here, reachability, fallbackRelay } = facts
  path.isUndecided = !here || reachability === 'unknown'
  if (!here || path.isUndecided) return
  // If the connection to the peer has closed, keep the address at which we last reached it. Its agent may only be
  // stopped, and container traffic still needs that address.
  path.dialledAt = peers.unlistedDialledAddress(path.record) ?? path.dialledAt
  const found = findEncryptedCandidates(path, here, facts)
  const candidates = typeof found === 'string' ? [] : found
  const rank = path.betterCandidates.length
  path.candidates = candidates
  path.noTunnelReason = found === 'no-address' ? found : undefined
  path.encryptionRefusal = typeof found === 'string' && found !== 'no-address' ? found : undefined
  // Both hosts must use the same path, so choose the top-ranked one. But keep a fallback relay
  // that both agents have agreed on.
  const relays =
    fallbackRelay && mayStayOnFallback(path, config)
      ? candidates.filter((one) => one.kind === 'relay')
      : []
  path.selectCandidate(
    relays.find(({ relay }) => relay === fallbackRelay) ?? relays[0] ?? candidates[0],
  )
  if (path.betterCandidates.length > rank) path.hasNewCandidate = true
}

function findEncryptedCandidates(
  { family, record: there, dialledAt }: PathToPeer,
  here: UnderlayInfo,
  { config, host, reachability, underlayOf }: PathCandidateContext,
): PathCandidate[] | EncryptionRefusalReason | 'no-address' {
  if (!config.encryption) return 'required-there'
  if (!there.wireguard) return 'required-here'
  if (!config.encryption.isKeyProven(there.wireguard, there.origin)) return 'unproven-key'
  const device = host.linkNamed(config.wireguardDevice ?? '')
  return encryptedPathCandidates(
    family,
    { here, there },
    {
      ifindex: device?.up ? device.ifindex : 0,
      isOnLink: reachability !== 'off-link',
      dialledAt,
      underlayOf,
    },
  )
}

function updatePlaintextCandidates(path: PathToPeer, facts: PathCandidateContext): void {
  const { config, host, here, hop, reachability, installedTarget } = facts
  const { family, record: there, current } = path
  const link =
    typeof reachability === 'object' &&
    hop.address.family === family &&
    host.link(reachability.ifindex)
  const isCutOff = isAtOtherSite(path, facts)
  const direct = link && !isCutOff ? [directPathCandidate(hop.address, link, there)] : []
  path.encryptionRefusal = undefined
  path.lacksHandshake = false
  path.tunnelReason = tunnelReasonOf(path, facts)
  const prefersDirect = path.tunnelReason === 'direct-silent'
  // Tunnels and link-local next hops depend on this host's uplink, so choose no path until the uplink (`here`) is
  // known. An ordinary direct route (`isPlain`) does not have to wait.
  const isPlain = prefersDirect && installedTarget?.type !== 'tunnel' && !there.nat
  path.isUndecided = reachability === 'unknown' || link === undefined || !(here || isPlain)
  if (path.isUndecided) return
  const possible = here ? tunnelPathCandidates(family, { here, there }) : []
  const found = isCutOff ? 'behind-nat' : possible
  const tunnels = typeof found === 'string' ? [] : found
  path.noTunnelReason = typeof found === 'string' ? found : undefined
  const rank = path.betterCandidates.length
  // While the uplink is down, every host seems to be behind a router. The tunnel that follows from that has never
  // worked, so there is no reason to stay on it.
  const isBackOnLink =
    direct.length > 0 &&
    current?.kind === 'vxlan' &&
    path.state !== 'works' &&
    path.candidates.every(({ kind }) => kind !== 'direct')
  path.candidates = prefersDirect || path.noTunnelReason ? [...direct, ...tunnels] : tunnels
  // Stay on the current candidate path if it still exists, because any other candidate must pass a probe before it
  // gets traffic. After a restart `current` is unset, so look for the candidate that matches the installed route.
  const mayStay = mayStayOnFallback(path, config) && !(prefersDirect && isBackOnLink)
  const kept = (mayStay ? [...direct, ...tunnels] : []).find((one) =>
    current ? one.id === current.id : matchesRouteTarget(one, installedTarget),
  )
  path.selectCandidate(kept ?? path.candidates[0])
  if (current && path.betterCandidates.length > rank) path.hasNewCandidate = true
}

/**
 * True if NAT separates the remote host from this host. The remote host's advertised address then belongs to a
 * different private network.
 */
function isAtOtherSite(
  { record, noTunnelReason, state, current }: PathToPeer,
  { here, peers }: PathCandidateContext,
): boolean {
  if (!here || !areSeparatedByNat(here, record) || peers.isConnectedFromOwnAddress(record))
    return false
  if (state === 'works' && !isEncrypted(current)) return false
  const isTranslated = ({ nat, paths }: UnderlayInfo) => !!nat || !!paths?.publicAddresses.length
  if (isTranslated(here) && isTranslated(record)) return true
  // Only one host reports being behind NAT, but the other host may be behind the same NAT without knowing it yet. So
  // do not assume separate networks until the hosts are connected, or the path is already marked `behind-nat`.
  return peers.has(record.origin) || noTunnelReason === 'behind-nat'
}

/**
 * True if traffic may stay on a fallback path. Switching back takes a probe, so probing must be possible: the remote
 * host needs a subnet and a probe port, and this host needs a bridge.
 */
const mayStayOnFallback = ({ record, family }: PathToPeer, { bridge }: CoreConfig): boolean =>
  record.claims.some(({ prefix }) => prefix.family === family) &&
  !!record.paths?.probePort &&
  bridge !== ''

function tunnelReasonOf(
  { family, record }: PathToPeer,
  { config, hop, reachability }: PathCandidateContext,
): EncapsulationReason {
  if (reachability === 'off-link') return 'behind-router'
  if (hop.address.family !== family) return 'other-family'
  if (config.tunnel?.isUsedOnLan) return 'always'
  return record.tunnel?.isUsedOnLan ? 'always-there' : 'direct-silent'
}
