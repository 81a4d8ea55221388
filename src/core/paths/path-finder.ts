/**
 * Finds a working network path to each other host, by wiring together the table of paths, path probing, NAT detection
 * and relay selection.
 */

import type { Address } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type { LocalNetworks } from '../kernel/local-networks.ts'
import type { RouteTarget } from '../kernel/route.ts'
import { isAgentOrHostDown } from '../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import {
  hasUnderlayChanged,
  type NodeId,
  recordUnlessTombstone,
  type UnderlayInfo,
} from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { PathCandidate } from './candidates.ts'
import { WireguardHandshakeMonitor } from './encryption/wireguard-handshake-monitor.ts'
import { NatDetector } from './nat/nat-detector.ts'
import { RelaySelector } from './nat/relay-selector.ts'
import { NextHopCache } from './next-hop-cache.ts'
import { PathTable } from './path-table.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { ProbeReadiness } from './probe.ts'
import { PathProber } from './prober.ts'

export interface PathFinderDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly own: OwnRecord
  readonly store: OwnStateStore
  readonly liveness: LivenessTracker
  readonly host: HostInterfaces
  routes(): RouterForPaths
  /** Checks whether this host's kernel is set up to send and accept probes over the candidate path. */
  readinessToProbe(path: PathToPeer, candidate: PathCandidate): ProbeReadiness
  isBusy(): boolean
}

/** The parts of the router that path selection uses. */
interface RouterForPaths {
  readonly locals: LocalNetworks
  readonly announced: { covering(address: Address): readonly Prefix[] }
  installedTarget(prefix: Prefix): RouteTarget | undefined
  handlePathChange(prefix: Prefix): void
  reselect(prefixes: Iterable<Prefix>): void
  setUplink(ifindex: number, here: UnderlayInfo): void
}

export class PathFinder {
  readonly nextHops = new NextHopCache()
  readonly paths: PathTable
  readonly prober: PathProber
  readonly handshakes: WireguardHandshakeMonitor
  readonly nat: NatDetector
  readonly relays: RelaySelector
  readonly #context: AgentContext
  readonly #deps: PathFinderDeps

  constructor(context: AgentContext, deps: PathFinderDeps) {
    const { records, peers, store, liveness, host, routes } = deps
    const isOwnAddress = (address: Address) => host.hasAddress(address)
    const offerChanged = () => this.handleOwnUnderlayChange()
    const paths = new PathTable(
      context,
      {
        host,
        peers,
        nextHops: this.nextHops,
        installedTarget: (prefix) => routes().installedTarget(prefix),
        onRouteChanged: (prefix) => routes().handlePathChange(prefix),
        onTunnelEndpointChanged: (far) => routes().reselect(routes().announced.covering(far)),
        underlayOf: (node) => records.record(node),
        onFallbackRelaysChanged: () => store.markChanged(),
      },
      store.stored.detours ?? [],
    )
    this.#context = context
    this.#deps = deps
    this.paths = paths
    this.handshakes = new WireguardHandshakeMonitor(context, paths)
    this.relays = new RelaySelector(context, { ...deps, paths, onRelaysChanged: offerChanged })
    this.nat = new NatDetector(context, {
      ...deps,
      isOwnAddress,
      onNatLocationChanged: offerChanged,
      isOnConnectedNetwork: (address) => routes().locals.isOnConnectedNetwork(address),
    })
    this.prober = new PathProber(context, {
      paths,
      peers,
      records,
      isOwnAddress,
      sites: liveness.sites,
      isBusy: deps.isBusy,
      readinessToProbe: (path, candidate) =>
        isAgentOrHostDown(liveness.stateOf(path.node))
          ? 'unable'
          : deps.readinessToProbe(path, candidate),
      hasGateway: (subnet) => host.hasAddress(gatewayOf(subnet)),
    })
  }

  get isSettled(): boolean {
    return this.prober.isSettled && this.handshakes.isSettled
  }

  handlePeerConnected(peer: NodeId): void {
    const { records, peers } = this.#deps
    this.nat.handlePeerUpdate(peer)
    const record = records.record(peer)
    if (record?.wireguard && peers.unlistedDialledAddress(record))
      for (const { prefixes } of this.paths.toNode(peer)) this.#reselect([...prefixes.values()])
    this.prober.handlePeerConnected(peer)
  }

  /** Re-evaluates the routes through a relay when the relay's addresses change. */
  handleRecordChange({ node, before, after }: RecordChange): void {
    const isRelay = [before, after].some(
      (entry) => recordUnlessTombstone(entry)?.wireguard?.isRelay,
    )
    if (isRelay && node !== this.#context.config.self && hasUnderlayChanged({ before, after }))
      this.#reselect(this.paths.prefixesThrough(node))
  }

  /** Called when the NAT state or WireGuard settings that this node advertises have changed. */
  handleOwnUnderlayChange(): void {
    const { own, routes } = this.#deps
    this.relays.updateSelection()
    if (this.paths.ownUnderlay) routes().setUplink(own.uplink.ifindex, own.underlay)
    this.#context.wake('record', 'routing', 'host', 'paths')
  }

  #reselect(prefixes: Iterable<Prefix>): void {
    this.#deps.routes().reselect(prefixes)
    this.#context.wake('routing')
  }
}
