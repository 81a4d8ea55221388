/**
 * Recomputes the possible ways to reach a host (a path's candidates), and chooses which to use until probes find a
 * better one.
 */

import type { CoreConfig } from '../config.ts'
import type { HostInterfaces } from '../kernel/networks.ts'
import type { EncapsulationReason, RouteTarget } from '../kernel/route.ts'
import type { ConnectedPeers } from '../records/peers.ts'
import type { NodeId, UnderlayInfo } from '../records/record.ts'
import { areSeparatedByNat } from '../records/sites.ts'
import {
  directPathCandidate,
  encryptedPathCandidates,
  isEncrypted,
  matchesRouteTarget,
  type PathCandidate,
  tunnelPathCandidates,
} from './candidates.ts'
import type { EncryptionRefusalReason } from './findings.ts'
import type { AnnouncedNextHop, NextHopReachability } from './next-hops.ts'
import type { Path } from './path.ts'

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
  readonly reach: NextHopReachability
  /** The target of our route to the remote host, as currently installed in the kernel. */
  readonly installed: RouteTarget | undefined
  /** The relay node that probing chose for this path. The choice may date from before the agent restarted. */
  readonly detour: NodeId | undefined
  placeOf(node: NodeId): UnderlayInfo | undefined
}

export function updatePathCandidates(path: Path, facts: PathCandidateContext): void {
  const { config, installed } = facts
  const isNew = !path.current
  const ours = facts.here?.wireguard ?? config.encryption?.offer
  const theirs = path.record.wireguard
  if ((ours && theirs) || ours?.isRequired || theirs?.isRequired) reviewEncrypted(path, facts)
  else reviewPlain(path, facts)
  const { current, candidates, trial } = path
  // `trial` is the candidate path that is being tested. Look it up again among the recomputed candidates, because the
  // remote host's address may have changed.
  path.trial = trial && candidates.find(({ id }) => id === trial.id)
  const own = facts.here?.nat
  const other = path.record.nat
  path.crossesSites = !!own && !!other && own.site !== other.site
  const mtu = installed && 'mtu' in installed ? installed.mtu : undefined
  const isFound =
    isNew && current && mayStay(path, config) && matchesRouteTarget(current, installed)
  if (isFound && mtu && mtu < current.mtu && !config.mtu) path.measuredMtu = mtu
}

function reviewEncrypted(path: Path, facts: PathCandidateContext): void {
  const { config, peers, here, reach, detour } = facts
  path.isUndecided = !here || reach === 'unknown'
  if (!here || path.isUndecided) return
  // If the connection to the peer has closed, keep the address at which we last reached it. Its agent may only be
  // stopped, and container traffic still needs that address.
  path.dialledAt = peers.dialledAt(path.record) ?? path.dialledAt
  const found = encryptedOf(path, here, facts)
  const candidates = typeof found === 'string' ? [] : found
  const rank = path.better.length
  path.candidates = candidates
  path.lack = found === 'no-address' ? found : undefined
  path.refusal = typeof found === 'string' && found !== 'no-address' ? found : undefined
  // Choose the top-ranked path, because both hosts must use the same path and older agents always choose that one. The
  // exception is a relay (`detour`) that both agents have tested and switched to.
  const relays =
    detour && mayStay(path, config) ? candidates.filter((one) => one.kind === 'relay') : []
  path.choose(relays.find(({ relay }) => relay === detour) ?? relays[0] ?? candidates[0])
  if (path.better.length > rank) path.hasNewCandidate = true
}

function encryptedOf(
  { family, record: there, dialledAt }: Path,
  here: UnderlayInfo,
  { config, host, reach, placeOf }: PathCandidateContext,
): PathCandidate[] | EncryptionRefusalReason | 'no-address' {
  if (!config.encryption) return 'required-there'
  if (!there.wireguard) return 'required-here'
  if (!config.encryption.isProven(there.wireguard, there.origin)) return 'unproven-key'
  const device = host.linkNamed(config.wireguardDevice ?? '')
  return encryptedPathCandidates(
    family,
    { here, there },
    {
      ifindex: device?.up ? device.ifindex : 0,
      isOnLink: reach !== 'off-link',
      dialledAt,
      placeOf,
    },
  )
}

function reviewPlain(path: Path, facts: PathCandidateContext): void {
  const { config, host, here, hop, reach, installed } = facts
  const { family, record: there, current } = path
  const link =
    typeof reach === 'object' && hop.address.family === family && host.link(reach.ifindex)
  const isCutOff = isAtOtherSite(path, facts)
  const direct = link && !isCutOff ? [directPathCandidate(hop.address, link, there)] : []
  path.refusal = undefined
  path.lacksHandshake = false
  path.wrapReason = wrapReasonOf(path, facts)
  const prefersDirect = path.wrapReason === 'direct-silent'
  // Tunnels and link-local next hops depend on this host's uplink, so choose no path until the uplink (`here`) is
  // known. An ordinary direct route (`isPlain`) does not have to wait.
  const isPlain = prefersDirect && installed?.type !== 'tunnel' && !there.nat
  path.isUndecided = reach === 'unknown' || link === undefined || !(here || isPlain)
  if (path.isUndecided) return
  const possible = here ? tunnelPathCandidates(family, { here, there }) : []
  const found = isCutOff ? 'behind-nat' : possible
  const tunnels = typeof found === 'string' ? [] : found
  path.lack = typeof found === 'string' ? found : undefined
  const rank = path.better.length
  path.candidates = prefersDirect || path.lack ? [...direct, ...tunnels] : tunnels
  // Keep the current candidate path if it still exists, because an alternative must pass a probe before it gets
  // traffic. After a restart there is no current candidate, so keep the one that matches the kernel's route.
  const kept = (mayStay(path, config) ? [...direct, ...tunnels] : []).find((one) =>
    current ? one.id === current.id : matchesRouteTarget(one, installed),
  )
  path.choose(kept ?? path.candidates[0])
  if (current && path.better.length > rank) path.hasNewCandidate = true
}

/**
 * True if NAT separates the remote host from this host. The remote host's advertised address then belongs to a
 * different private network.
 */
function isAtOtherSite(
  { record, lack, state, current }: Path,
  { here, peers }: PathCandidateContext,
): boolean {
  if (!here || !areSeparatedByNat(here, record) || peers.isAtNextHop(record)) return false
  if (state === 'works' && !isEncrypted(current)) return false
  const isTranslated = ({ nat, paths }: UnderlayInfo) => !!nat || !!paths?.publicAddresses.length
  if (isTranslated(here) && isTranslated(record)) return true
  // Only one of the two hosts is known to be behind NAT. The other may be on the same LAN, and simply not have
  // detected the NAT yet. So do not conclude that NAT separates them until the peer has connected.
  return peers.has(record.origin) || lack === 'behind-nat'
}

/**
 * True if traffic to the remote host may stay on a fallback path. That is allowed only if the host supports probes.
 * Without a successful probe, the traffic would never move back to the preferred path.
 */
const mayStay = ({ record, family }: Path, { bridge }: CoreConfig): boolean =>
  record.claims.some(({ prefix }) => prefix.family === family) &&
  !!record.paths?.probePort &&
  bridge !== ''

function wrapReasonOf(
  { family, record }: Path,
  { config, hop, reach }: PathCandidateContext,
): EncapsulationReason {
  if (reach === 'off-link') return 'behind-router'
  if (hop.address.family !== family) return 'other-family'
  if (config.tunnel?.isAlways) return 'always'
  return record.tunnel?.isAlways ? 'always-there' : 'direct-silent'
}
