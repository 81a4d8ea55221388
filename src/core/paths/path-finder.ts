/** Finds the path to each other host: connects the paths with their tests, with NAT detection and with relays. */

import type { Address } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { Host, LocalNetworks } from '../kernel/networks.ts'
import type { RouteTarget } from '../kernel/route.ts'
import type { LivenessJudge } from '../liveness/liveness.ts'
import { isDown } from '../liveness/observations.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { OwnStore } from '../records/own-state.ts'
import type { Peers } from '../records/peers.ts'
import { hasMoved, type NodeId, recordIn, type Underlay } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { Context } from '../step/context.ts'
import type { Candidate } from './candidates.ts'
import { Handshakes } from './encryption/handshakes.ts'
import { NatDetection } from './nat/nat-detection.ts'
import { Relays } from './nat/relays.ts'
import { NextHops } from './next-hops.ts'
import type { Path } from './path.ts'
import { Paths } from './paths.ts'
import type { Readiness } from './probe.ts'
import { Prober } from './prober.ts'

export interface PathWorld {
  readonly records: RecordMap
  readonly peers: Peers
  readonly own: OwnRecord
  readonly store: OwnStore
  readonly liveness: LivenessJudge
  readonly host: Host
  routes(): Routes
  /** Checks whether this host's kernel would send and accept probes of the candidate. */
  readiness(path: Path, candidate: Candidate): Readiness
  isBusy(): boolean
}

/** The parts of the router that path selection uses. */
interface Routes {
  readonly locals: LocalNetworks
  readonly announced: { covering(address: Address): readonly Prefix[] }
  installed(prefix: Prefix): RouteTarget | undefined
  rerouted(prefix: Prefix): void
  reselect(prefixes: Iterable<Prefix>): void
  relocate(ifindex: number, here: Underlay): void
}

export class PathFinder {
  readonly nextHops = new NextHops()
  readonly paths: Paths
  readonly prober: Prober
  readonly handshakes: Handshakes
  readonly nat: NatDetection
  readonly relays: Relays
  readonly #context: Context
  readonly #world: PathWorld

  constructor(context: Context, world: PathWorld) {
    const { records, peers, store, liveness, host, routes } = world
    const isOwnAddress = (address: Address) => host.has(address)
    const offerChanged = () => this.offerChanged()
    const paths = new Paths(
      context,
      {
        host,
        peers,
        nextHops: this.nextHops,
        installed: (prefix) => routes().installed(prefix),
        rerouted: (prefix) => routes().rerouted(prefix),
        endpointChanged: (far) => routes().reselect(routes().announced.covering(far)),
        placeOf: (node) => records.record(node),
        detoursChanged: () => store.changed(),
      },
      store.stored.detours ?? [],
    )
    this.#context = context
    this.#world = world
    this.paths = paths
    this.handshakes = new Handshakes(context, paths)
    this.relays = new Relays(context, { ...world, paths, changed: offerChanged })
    this.nat = new NatDetection(context, {
      ...world,
      isOwnAddress,
      moved: offerChanged,
      isOnNetwork: (address) => routes().locals.isOnNetwork(address),
    })
    this.prober = new Prober(context, {
      paths,
      peers,
      records,
      isOwnAddress,
      sites: liveness.sites,
      isBusy: world.isBusy,
      readiness: (path, candidate) =>
        isDown(liveness.of(path.node)) ? 'unable' : world.readiness(path, candidate),
      hasGateway: (subnet) => host.has(gatewayOf(subnet)),
    })
  }

  get isSettled(): boolean {
    return this.prober.isSettled && this.handshakes.isSettled
  }

  connected(peer: NodeId): void {
    const { records, peers } = this.#world
    this.nat.met(peer)
    const record = records.record(peer)
    if (record?.wireguard && peers.dialledAt(record))
      for (const { prefixes } of this.paths.to(peer)) this.#reselect([...prefixes.values()])
    this.prober.connected(peer)
  }

  /** Re-evaluates the routes through a relay when the relay's addresses change. */
  changed({ node, before, after }: RecordChange): void {
    const isRelay = [before, after].some((entry) => recordIn(entry)?.wireguard?.isRelay)
    if (isRelay && node !== this.#context.config.self && hasMoved({ before, after }))
      this.#reselect(this.paths.prefixesThrough(node))
  }

  /** Called when this node's record has something new about NAT or WireGuard. */
  offerChanged(): void {
    const { own, routes } = this.#world
    this.relays.review()
    if (this.paths.here) routes().relocate(own.uplink.ifindex, own.underlay)
    this.#context.wake('record', 'kernel', 'host', 'paths')
  }

  #reselect(prefixes: Iterable<Prefix>): void {
    this.#world.routes().reselect(prefixes)
    this.#context.wake('kernel')
  }
}
