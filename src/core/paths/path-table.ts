/**
 * Holds the path to each remote host, one per address family.
 *
 * A path has a ranked list of candidates: direct, VXLAN, WireGuard or relayed. One candidate carries all traffic to
 * the host, and another may be under test. Routes and firewall rules are derived from the paths, so all updates must
 * go through `change()`.
 *
 * A tunnel endpoint is never routed into its own tunnel. If encryption is needed but unavailable, the host becomes
 * unreachable, so that nothing is sent in plaintext.
 */

import type { Address, Family } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import {
  containsAddress,
  outermostPrefixes,
  type Prefix,
  singleAddressPrefix,
} from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type { Link, RouteTarget } from '../kernel/route.ts'
import type { TunnelGuardConfig } from '../kernel/tables/tunnel-guard.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import {
  hasSameUnderlay,
  type NodeId,
  type NodeRecord,
  type UnderlayInfo,
} from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import {
  hasCommonIpFamily,
  isEncrypted,
  prefixContainsHostAddress,
  tunnelEndpointsOf,
  tunnelOverheadBytesByFamily,
} from './candidates.ts'
import type { AnnouncedNextHop, NextHopCache } from './next-hop-cache.ts'
import { PathToPeer, type StoredRelayChoice } from './path-to-peer.ts'
import { updatePathCandidates } from './update-candidates.ts'

export interface PathTableDeps {
  readonly host: HostInterfaces
  readonly nextHops: NextHopCache
  readonly peers: ConnectedPeers
  /** Returns the target of our route to the prefix, as currently installed in the kernel. */
  installedTarget(prefix: Prefix): RouteTarget | undefined
  /** Called when the route to this prefix may have changed. */
  onRouteChanged(prefix: Prefix): void
  /** Called when this address starts or stops being a tunnel endpoint. */
  onTunnelEndpointChanged(far: Address): void
  underlayOf(node: NodeId): NodeRecord | undefined
  onFallbackRelaysChanged(): void
}

/** The live host to which a prefix is routed. */
export interface PathDestination {
  readonly record: NodeRecord
  readonly hop: AnnouncedNextHop
  readonly isSubnet: boolean
}

export class PathTable {
  /**
   * This host's own addresses and tunnel settings. Undefined until the agent has found the interface that leads to
   * other hosts.
   */
  ownUnderlay: UnderlayInfo | undefined
  /** This host's container subnets. A subnet is listed only once its gateway address is assigned to the bridge. */
  subnets: readonly Prefix[] = []
  /** Paths that are new, gone or different since the prober last read them. */
  readonly dirty = new Set<PathToPeer>()
  /** Increases whenever `allowedTunnelSenders` or `tunnelPeerAddresses` changes. */
  tunnelRevision = 0
  /** Increases when the paths in `encrypted` change. */
  encryptedRevision = 0
  readonly encrypted = new Set<PathToPeer>()
  /**
   * Encrypted paths to public hosts that have no address family in common with this host, for example from an
   * IPv4-only host to an IPv6-only host.
   */
  readonly crossFamilyPaths = new Set<PathToPeer>()
  readonly #context: AgentContext
  readonly #deps: PathTableDeps
  readonly #paths = { 4: new Map<NodeId, PathToPeer>(), 6: new Map<NodeId, PathToPeer>() }
  readonly #byPrefix = new Map<string, PathToPeer>()
  /** Paths that need the tunnel device. */
  readonly #tunnelled = new Set<PathToPeer>()
  readonly #byRemoteEndpoint = new PrefixTrie<Set<PathToPeer>>()
  /**
   * While a path is being tested, a temporary /32 or /128 route carries its probes. This maps the route's prefix to
   * the path.
   */
  readonly #testRoutes = new Map<string, PathToPeer>()

  readonly #fallbackRelays: Map<string, StoredRelayChoice>

  /** `fallbackRelays` lists the relay nodes that paths had fallen back to before the agent restarted. */
  constructor(
    context: AgentContext,
    deps: PathTableDeps,
    fallbackRelays: readonly StoredRelayChoice[],
  ) {
    this.#context = context
    this.#deps = deps
    this.#fallbackRelays = new Map(
      fallbackRelays.map((detour) => [detour.node + detour.family, detour]),
    )
  }

  get fallbackRelays(): StoredRelayChoice[] {
    return [...this.#fallbackRelays.values()].filter(({ node }) => this.#deps.underlayOf(node))
  }

  /**
   * Returns the prefixes whose traffic may pass through `relay`, because either this host or the prefix's owner uses
   * that relay.
   */
  prefixesThrough(relay: NodeId): Prefix[] {
    const lists = (host: UnderlayInfo | undefined) => host?.wireguard?.relays.includes(relay)
    const paths = [...this.#paths[4].values(), ...this.#paths[6].values()].filter(
      ({ record }) => lists(record) || lists(this.ownUnderlay),
    )
    return paths.flatMap(({ prefixes }) => [...prefixes.values()])
  }

  get(node: NodeId, family: Family): PathToPeer | undefined {
    return this.#paths[family].get(node)
  }

  toNode(node: NodeId): PathToPeer[] {
    return [this.get(node, 4), this.get(node, 6)].filter((path) => path !== undefined)
  }

  forPrefix({ text }: Prefix): PathToPeer | undefined {
    return this.#byPrefix.get(text)
  }

  /** True if the path can be probed, which requires a gateway address and a probe port on both hosts. */
  isTestable({ record, subnet }: PathToPeer): boolean {
    return this.#context.config.bridge !== '' && !!record.paths?.probePort && !!subnet
  }

  /**
   * Updates `path.sharesGateway`, which selects the addresses that probes use.
   *
   * Probes normally go between the two hosts' bridge addresses. During a subnet conflict, both bridges may have the
   * same address, so probes use each subnet's network address instead. Network addresses work only over a tunnel or
   * WireGuard.
   */
  chooseProbeAddresses(path: PathToPeer): void {
    const { host, underlayOf } = this.#deps
    const own = this.ownSubnetOf(path.family)
    const theirs = path.subnet
    const isKeptThere = underlayOf(path.node)?.kept.some(
      ({ prefix }) => prefix.first === own?.first,
    )
    const isShared = isKeptThere || (theirs !== undefined && host.hasAddress(gatewayOf(theirs)))
    const sharesGateway = isShared && path.candidates.some(({ kind }) => kind !== 'direct')
    if (sharesGateway !== path.sharesGateway)
      this.change(path, () => Object.assign(path, { sharesGateway }))
  }

  ownSubnetOf(family: Family): Prefix | undefined {
    return this.subnets.find((subnet) => subnet.family === family)
  }

  get testRoutes(): Prefix[] {
    return [...this.#testRoutes.values()].flatMap((path) => path.testRoute ?? [])
  }

  isTestRoute({ text }: Prefix): boolean {
    return this.#testRoutes.has(text)
  }

  get tunnelDevice(): Link | undefined {
    const { tunnel } = this.#context.config
    return tunnel && this.#deps.host.linkNamed(tunnel.device)
  }

  get needsTunnelDevice(): boolean {
    return this.#tunnelled.size > 0
  }

  /**
   * The MTU of the tunnel device. It is only a fallback: wherever we can measure a path's MTU, we set the MTU on the
   * route.
   */
  get tunnelDeviceMtu(): number {
    const isOverIpv6 = [...this.#tunnelled].some(
      (path) => !this.isTestable(path) && remoteEndpointOf(path)?.family === 6,
    )
    return (this.ownUnderlay?.paths?.mtu || 1_500) - tunnelOverheadBytesByFamily[isOverIpv6 ? 6 : 4]
  }

  /**
   * The remote addresses from which this host accepts tunnel packets. Each is paired with the prefixes that its host
   * may use as inner source addresses.
   */
  get allowedTunnelSenders(): TunnelGuardConfig['senders'] {
    const admitted = [...this.#tunnelled].flatMap((path) =>
      acceptedTunnelEndpoints(path).map((far) => ({ far, prefixes: [...path.prefixes.values()] })),
    )
    return [...Map.groupBy(admitted, ({ far }) => far.text).values()].flatMap((all) =>
      outermostPrefixes(all.flatMap(({ prefixes }) => prefixes)).flatMap((prefix) =>
        all.slice(0, 1).map(({ far: address }) => ({ address, prefix })),
      ),
    )
  }

  /** For each host that we reach through the tunnel, every address that can serve as its end of the tunnel. */
  get tunnelPeerAddresses(): Address[] {
    return [...this.#tunnelled].flatMap((path) =>
      remoteEndpointOf(path) ? tunnelEndpointsOf(path.record) : [],
    )
  }

  /** True if `prefix` contains a tunnel endpoint, so that a route to it would divert the tunnel's own packets. */
  capturesTunnelEndpoint(prefix: Prefix): boolean {
    return (
      (this.needsTunnelDevice || this.encrypted.size > 0) &&
      !this.#byRemoteEndpoint.valuesWithin(prefix).next().done
    )
  }

  /**
   * Sets the host to which `prefix` is routed, and recomputes the possible paths to that host. If `to` is undefined,
   * the prefix is removed.
   */
  setDestination(prefix: Prefix, to: PathDestination | undefined): void {
    const before = this.forPrefix(prefix)
    if (before && before.node !== to?.record.origin) this.#remove(prefix, before)
    if (!to) return
    const { record, hop, isSubnet } = to
    const path =
      this.get(record.origin, prefix.family) ??
      new PathToPeer(record, prefix.family, this.#context.config.mtu)
    this.#paths[prefix.family].set(record.origin, path)
    this.#byPrefix.set(prefix.text, path)
    // Fast path: a directly reachable host has announced an additional prefix. The way to the host is unchanged, so
    // only the new prefix needs a route.
    const isAdded =
      before !== path && !isSubnet && path.current && hasSameUnderlay(path.record, record)
    if (isAdded && !this.#tunnelled.has(path) && !this.encrypted.has(path))
      return void path.prefixes.set(prefix.text, prefix)
    this.change(path, () => {
      if (path.dialledAt && !isDeepEqual(path.record.addresses, record.addresses))
        path.dialledAt = undefined
      path.record = record
      path.prefixes.set(prefix.text, prefix)
      if (isSubnet) path.subnet = prefix
      else if (path.subnet?.text === prefix.text) path.subnet = undefined
      const { host, peers, nextHops, installedTarget, underlayOf } = this.#deps
      const { config } = this.#context
      updatePathCandidates(path, {
        config,
        host,
        peers,
        hop,
        here: this.ownUnderlay,
        reachability: nextHops.reachabilityOf(hop),
        installedTarget: installedTarget(prefix),
        fallbackRelay: this.#fallbackRelays.get(record.origin + prefix.family)?.relay,
        underlayOf,
      })
    })
  }

  /**
   * Applies a change to a path, and updates the routes, firewall rules and indexes that depend on it. Every change must
   * use this method.
   */
  change(path: PathToPeer, mutate: () => void): void {
    const before = snapshotOfPath(path)
    mutate()
    const after = snapshotOfPath(path)
    if (!isDeepEqual(before.admission, after.admission)) {
      if (after.admission) this.#tunnelled.add(path)
      else this.#tunnelled.delete(path)
      this.tunnelRevision += 1
      this.#context.wake('host')
    }
    if (!isDeepEqual(before.peering, after.peering)) {
      if (after.peering) this.encrypted.add(path)
      else this.encrypted.delete(path)
      this.encryptedRevision += 1
      this.#context.wake('host')
    }
    if (!isDeepEqual(before.routing, after.routing)) {
      this.dirty.add(path)
      this.#context.wake('paths')
      for (const prefix of path.prefixes.values()) this.#deps.onRouteChanged(prefix)
    }
    if (isCrossFamily(path, this.ownUnderlay)) this.crossFamilyPaths.add(path)
    else this.crossFamilyPaths.delete(path)
    this.#recordFallbackRelay(path)
    if (before.testRoute) this.#testRoutes.delete(before.testRoute.text)
    if (after.testRoute) this.#testRoutes.set(after.testRoute.text, path)
    for (const { testRoute } of [before, after]) if (testRoute) this.#deps.onRouteChanged(testRoute)
    if (before.far?.text !== after.far?.text)
      this.#reindexRemoteEndpoint(path, before.far, after.far)
  }

  /** Returns the route target for the prefix, or undefined if no path is available. */
  routeTargetFor(prefix: Prefix): RouteTarget | undefined {
    const routed = this.forPrefix(prefix)
    const path = routed ?? this.#testRoutes.get(prefix.text)
    const candidate = routed ? routed.current : (path?.trial ?? path?.current)
    // If the prefix cannot be reached with the required encryption, install an unreachable route. With no route at all,
    // its packets would take the default route in plaintext.
    const isBarred =
      routed?.encryptionRefusal || (candidate && 'ifindex' in candidate && candidate.ifindex === 0)
    if (path && isBarred)
      return this.#context.isInSync && !prefixContainsHostAddress(prefix, path.record)
        ? { type: 'unreachable' }
        : undefined
    if (!path || !candidate) return undefined
    const { config } = this.#context
    const mtu = routed ? path.mtu : candidate.mtu
    if (candidate.kind === 'direct') {
      const { nextHop, ifindex } = candidate
      const isLimited = mtu < (this.#deps.host.link(ifindex)?.mtu ?? 0)
      return { type: 'via', nextHop, ifindex, ...(isLimited && { mtu }) }
    }
    if (containsAddress(prefix, candidate.far)) return undefined
    const subnet = this.ownSubnetOf(prefix.family)
    const source = subnet && gatewayOf(subnet)
    if (isEncrypted(candidate))
      return { type: 'encrypted', ifindex: candidate.ifindex, source, mtu }
    const { tunnelDevice } = this
    const { near, far } = candidate
    if (!config.tunnel || !tunnelDevice?.up) return undefined
    return {
      type: 'tunnel',
      id: config.tunnel.id,
      near,
      far,
      ifindex: tunnelDevice.ifindex,
      source,
      // Set a fixed MTU on the route. Otherwise the kernel would fragment large probes, and the path would appear to
      // carry larger packets than it does.
      ...((this.isTestable(path) || mtu < tunnelDevice.mtu) && { mtu }),
    }
  }

  #remove(prefix: Prefix, path: PathToPeer): void {
    this.#byPrefix.delete(prefix.text)
    this.change(path, () => {
      path.prefixes.delete(prefix.text)
      if (path.subnet?.text === prefix.text) path.subnet = undefined
      if (path.prefixes.size > 0) return
      path.selectCandidate(undefined)
      path.encryptionRefusal = undefined
      this.#paths[path.family].delete(path.node)
    })
  }

  #recordFallbackRelay({ node, family, fallbackRelay: relay, isUndecided }: PathToPeer): void {
    if (isUndecided || relay === this.#fallbackRelays.get(node + family)?.relay) return
    if (relay) this.#fallbackRelays.set(node + family, { node, family, relay })
    else this.#fallbackRelays.delete(node + family)
    this.#deps.onFallbackRelaysChanged()
  }

  #reindexRemoteEndpoint(
    path: PathToPeer,
    from: Address | undefined,
    to: Address | undefined,
  ): void {
    const fars = [from, to].filter((far) => far !== undefined)
    for (const far of fars) {
      const users = this.#byRemoteEndpoint.get(singleAddressPrefix(far)) ?? new Set()
      if (far === to) users.add(path)
      else users.delete(path)
      if (users.size > 0) this.#byRemoteEndpoint.set(singleAddressPrefix(far), users)
      else this.#byRemoteEndpoint.delete(singleAddressPrefix(far))
    }
    for (const far of fars) this.#deps.onTunnelEndpointChanged(far)
  }
}

/**
 * Takes a snapshot of the path's fields that affect routes, firewall rules and indexes. `PathTable.change` compares
 * the snapshots from before and after a change to decide what to update.
 */
function snapshotOfPath(path: PathToPeer) {
  const {
    current,
    trial,
    subnet,
    prefixes,
    measuredMtu,
    state,
    silence,
    noTunnelReason,
    isUndecided,
  } = path
  const admitted = acceptedTunnelEndpoints(path)
  const far = remoteEndpointOf(path)
  const isTunnelled =
    prefixes.size > 0 &&
    ((path.usesTrialAddresses && !isEncrypted(trial ?? current)) || admitted.length > 0)
  return {
    admission: isTunnelled && {
      admitted,
      far,
      prefixes: prefixes.size,
      endpoints: tunnelEndpointsOf(path.record),
    },
    peering: isEncrypted(current) && [
      current,
      trial,
      path.candidates[0],
      subnet,
      prefixes.size,
      path.failures,
      path.record.wireguard,
      path.record.paths?.probePort,
    ],
    routing: [
      path.encryptionRefusal,
      current,
      subnet,
      measuredMtu,
      state,
      silence,
      noTunnelReason,
      isUndecided,
      path.probeSendError,
      path.lacksHandshake,
      path.crossesSites,
      path.betterCandidates.length,
      path.candidates.length,
      path.record.paths,
    ],
    testRoute: path.testRoute,
    far,
  }
}

const isCrossFamily = ({ record, prefixes }: PathToPeer, here: UnderlayInfo | undefined): boolean =>
  prefixes.size > 0 &&
  !!here?.wireguard &&
  !!record.wireguard &&
  !record.nat &&
  !hasCommonIpFamily(here, record)

const acceptedTunnelEndpoints = ({ current, trial, previousCandidate }: PathToPeer): Address[] =>
  [current, trial, previousCandidate].flatMap((one) => (one?.kind === 'vxlan' ? one.far : []))

/**
 * Returns the address of the tunnel's remote end, or undefined if no prefix is routed through the tunnel. A prefix
 * that contains the remote end cannot be tunnelled.
 */
function remoteEndpointOf({ current, prefixes }: PathToPeer): Address | undefined {
  if (!current || current.kind === 'direct') return undefined
  for (const prefix of prefixes.values())
    if (!containsAddress(prefix, current.far)) return current.far
  return undefined
}
