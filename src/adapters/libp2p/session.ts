/** Connects the parts of a running transport: lost peers are dialled again, and successful dials become links. */

import type { Connection, ConnectionGater } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import type { NodeId } from '../../core/cluster/record.ts'
import type { WantedPeer } from '../../core/effect.ts'
import type { Neighbour } from '../../core/event.ts'
import type { Address } from '../../core/ip/address.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { Rng } from '../../core/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Traffic } from '../../ports/traffic.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import { Verified } from '../../wire/verified.ts'
import { Accounts } from './accounts.ts'
import { type Answers, ask, callStreamsMax } from './calls.ts'
import type { Refused } from './certified.ts'
import { Dialler } from './dial.ts'
import { DialNetworks } from './dial-networks.ts'
import { addressKey, Gate } from './gate.ts'
import { Gossip } from './gossip.ts'
import { HandshakeLimit } from './handshake-limit.ts'
import { Links } from './links.ts'
import { createNode, type Node, type NodeSetting, startNode } from './node.ts'
import { Redial } from './redial.ts'
import { isListening, SeedSeeker, type SeekerHost } from './seed-seeker.ts'
import { addressOf, type LookUp, parseSeed, type Seed, SeedResolver } from './seeds.ts'
import { Sentinels } from './sentinels.ts'

export interface Session {
  readonly gossip: Gossip
  readonly links: Links
  goOnline(isOnline: boolean): void
  connect(peers: readonly WantedPeer[]): void
  seek(neighbours: readonly Neighbour[]): void
  probe(peer: NodeId, addresses: readonly string[]): void
  dialBack(peer: NodeId, addresses: readonly string[]): void
  /** Rejects with a readable text. */
  call(peer: NodeId, addresses: readonly string[], request: Uint8Array): Promise<Uint8Array>
  stop(): Promise<void>
}

/**
 * In multiples of `watchMs`, how long a host may take to answer a new connection. TCP repeats its request after a
 * second.
 */
const silentShare = 1.2
/** A seed with a lower id dials this node itself if it knows it. This is how long to wait for that. */
const politenessMs = 2_000

/** Rejects with a ListenError. */
export async function openSession(
  setting: Libp2pOptions,
  answers: Answers,
  listener: (event: TransportEvent) => void,
): Promise<Session> {
  const { clock, keys, cluster } = setting
  const topic = `/starling/${cluster}/records/1`
  const syncProtocol = `/starling/${cluster}/sync/1.0.0`
  const callProtocol = `/starling/${cluster}/call/1.0.0`
  let seekers: readonly SeedSeeker[] = []
  const ofNeighbours = new Map<string, SeedSeeker>()
  let node: Node
  let stopped = false
  let isOnline = false
  /** Resolves once the core has decided whether this node goes online. Earlier peers wait for that. */
  const isTold = Promise.withResolvers<void>()
  let wanted: readonly WantedPeer[] = []

  // Results of dials and lookups that are still running after the end are dropped.
  const deliver = (event: TransportEvent): void => {
    if (stopped) return
    if (event.type === 'starved') handshakeLimit.starved()
    listener(event)
  }
  const redial = new Redial(clock, setting.rng)
  const verified = new Verified()
  const accounts = new Accounts({
    ...setting,
    report: (trouble) => deliver({ type: 'trouble-reported', trouble }),
  })
  const accountOf = ({ remotePeer, remoteAddr }: Connection) =>
    accounts.of(remotePeer.toString() as NodeId, addressKey(remoteAddr))
  const links: Links = new Links({
    clock,
    watchMs: setting.watchMs,
    syncProtocol,
    verified,
    deliver,
    lost(peer, livedMs) {
      redial.wake(peer, { livedMs, pauseMs: 0 })
      const pauseMs = keys.id < peer ? 0 : politenessMs
      for (const seeker of [...seekers, ...ofNeighbours.values()]) {
        if (seeker.found(peer)) redial.wake(seeker.key, { livedMs, pauseMs })
      }
    },
    recovered: (peer) => dialler.recovered(peer),
    gossips: (peer, connections) => gossip.reaches(peer, connections),
    account: accountOf,
    traffic: setting.traffic,
  })
  const sentinels = new Sentinels({ clock, limitMs: () => handshakeLimit.ms })
  const dialler = new Dialler({
    clock,
    sentinels,
    self: keys.id,
    dial: (addresses, options) => node.dial([...addresses], options),
    prove: (peer) => links.prove(peer),
  })
  const gate = new Gate({ clock, accounts, knows: setting.knows })
  const gater: ConnectionGater = {
    ...gate,
    async denyInboundEncryptedConnection(peer, connection) {
      await isTold.promise
      return !isOnline || gate.denyInboundEncryptedConnection(peer, connection)
    },
    denyOutboundEncryptedConnection(peer, { remoteAddr }) {
      dialler.identified(remoteAddr, peer)
      // A seed may be a peer that is already connected. One connection is enough.
      const id = peer.toString() as NodeId
      return (links.has(id) || !isOnline) && !dialler.isProbing(id)
    },
  }
  const nodeOptions = {
    ...setting,
    ...(setting.dialsOnly && { listen: [] }),
    topic,
    gater,
    handshakes: dialler,
    refused: (refused: Refused) => deliver({ type: 'peer-refused', ...refused }),
    selfMet: (address: Address) => deliver({ type: 'self-met', address }),
  }
  node = await createNode(nodeOptions)
  const handshakeLimit = new HandshakeLimit(clock, node)
  const gossip: Gossip = new Gossip(node.services.gossip, {
    clock,
    topic,
    verified,
    deliver,
    met: (peer) => links.met(peer),
    traffic: setting.traffic,
    limitOf(peer) {
      const connection = links.connection(peer)
      return connection && accountOf(connection)
    },
  })
  node.addEventListener('connection:open', ({ detail }) => links.opened(detail))
  node.addEventListener('connection:close', ({ detail }) => links.closed(detail))
  await node.handle(syncProtocol, (stream, connection) => links.read(stream, connection), {
    // One is in use. A second one replaces it if the peer noticed a loss before this node.
    maxInboundStreams: 2,
    maxOutboundStreams: 2,
  })
  await node.handle(callProtocol, answers.read, {
    maxInboundStreams: callStreamsMax,
    maxOutboundStreams: callStreamsMax,
  })
  await startNode(node, nodeOptions)
  gossip.start()
  links.start()
  const networks = new DialNetworks(setting.dialNetworks, setting.isPublic, setting.isListed)
  const parts = { dialler, links, networks, deliver }
  const seekerOf = seekerMaker(setting, parts)
  seekers = seedSeekers(setting, parts, seekerOf)
  const dialThem = wanting({ ...parts, self: keys.id, redial })
  const stayConnected = (peers: readonly WantedPeer[]): void => {
    links.watch(peers)
    dialThem(peers)
  }

  return {
    gossip,
    links,
    goOnline(isOnlineNow) {
      isOnline = isOnlineNow
      isTold.resolve()
      stayConnected(isOnline ? wanted : [])
      for (const seeker of seekers) {
        if (isOnline) redial.add(seeker)
        else redial.remove(seeker.key)
      }
      if (!isOnline) for (const peer of node.getPeers()) links.disconnect(`${peer}` as NodeId)
    },
    connect(peers) {
      wanted = peers
      if (isOnline) stayConnected(peers)
    },
    seek(neighbours) {
      const before = new Map(ofNeighbours)
      ofNeighbours.clear()
      for (const neighbour of neighbours) {
        const made = neighbourSeeker(neighbour, parts, seekerOf)
        // A listed host may be a seed as well.
        if (ofNeighbours.has(made.key) || seekers.some(({ key }) => key === made.key)) continue
        const seeker = before.get(made.key) ?? made
        ofNeighbours.set(seeker.key, seeker)
        if (seeker === made) redial.add(seeker)
      }
      for (const [key, seeker] of before) {
        if (ofNeighbours.has(key)) continue
        redial.remove(key)
        seeker.end()
      }
    },
    probe(peer, addresses) {
      const targets = dialable(addresses, networks)
      const hadLink = links.has(peer)
      void dialler.probe(peer, targets, setting.watchMs * silentShare).then((answer) => {
        // If the peer is gone, the old connection is useless. The same is true if only a new one gets an answer. An
        // agent that hangs may just be slow, and a new handshake would make it slower.
        if (['refused', 'silent', 'displaced'].includes(answer.type)) links.disconnect(peer)
        // If both nodes dialled at once, both connections stay. The peer might drop the link if we closed one.
        else if (answer.type === 'connected' && hadLink) links.refreshed(peer)
        deliver({ type: 'peer-probed', peer, answer })
      })
    },
    dialBack(peer, addresses) {
      void dialler
        .identify(peer, dialable(addresses, networks), setting.watchMs * silentShare)
        .then((answer) => deliver({ type: 'dialled-back', peer, addresses, answer }))
    },
    async call(peer, addresses, request) {
      if (!links.has(peer)) {
        const outcome = await dialler.dial(dialable(addresses, networks, peer))
        if (outcome.type === 'failed') throw new Error(outcome.reason)
      }
      const connection = links.connection(peer)
      if (!connection) throw new Error('it is not connected')
      return ask(connection, callProtocol, request)
    },
    async stop() {
      stopped = true
      redial.stop()
      sentinels.stop()
      handshakeLimit.stop()
      accounts.stop()
      links.stop()
      gossip.stop()
      await node.stop()
    },
  }
}

interface SeekerParts {
  readonly dialler: Dialler
  readonly links: Links
  readonly networks: DialNetworks
  readonly deliver: (event: TransportEvent) => void
}

type SeekerOf = (
  seed: Seed,
  special: Pick<SeekerHost, 'resolved' | 'mayDial' | 'isSelf'> & Partial<SeekerHost>,
) => SeedSeeker

/** `special`: the differences between seeds and neighbours on the LAN. */
function seekerMaker(setting: Libp2pOptions, { dialler, links, deliver }: SeekerParts): SeekerOf {
  const { clock, listen, port, hasMember, publicAddresses = [] } = setting
  const resolver = new SeedResolver(setting.lookUp)
  return (seed, special) =>
    new SeedSeeker(seed, {
      clock,
      resolver,
      dialler,
      // The watchers of a member dial it. The seed of a large cluster must not be connected to every node.
      needs: (peer) => !links.has(peer) && !(hasMember(peer) && links.any),
      isOwn: (ip, at) => at === port && (publicAddresses.includes(ip) || isListening(ip, listen)),
      report: (trouble) => deliver({ type: 'trouble-reported', trouble }),
      ...special,
    })
}

function seedSeekers(
  { seeds, defaultPort, memberAt }: Libp2pOptions,
  { networks, deliver }: SeekerParts,
  seekerOf: SeekerOf,
): SeedSeeker[] {
  const seekers: SeedSeeker[] = []
  let told = false
  for (const text of new Set(seeds)) {
    const seed = parseSeed(text, defaultPort)
    if (!seed) {
      const reason = 'it is neither a host, host:port nor a multiaddr over TCP'
      const trouble = { code: 'seed-unresolvable', subject: text, reason, active: true } as const
      deliver({ type: 'trouble-reported', trouble })
      // Cannot be recognized as this node itself, because the name may stand for other hosts too.
      told = true
      continue
    }
    const seeker = seekerOf(seed, {
      resolved: (ip) => networks.seedAt(ip),
      mayDial: () => true,
      memberAt,
      isSelf() {
        if (told || !seekers.every(({ self }) => self)) return
        told = true
        deliver({ type: 'seeds-are-self' })
      },
    })
    seekers.push(seeker)
  }
  return seekers
}

/** A discovered neighbour is treated like a seed, but its network does not become trusted. */
function neighbourSeeker(
  { address, port, isListed }: Neighbour,
  { networks, deliver }: SeekerParts,
  seekerOf: SeekerOf,
): SeedSeeker {
  const [plain = ''] = address.split('%')
  const place = address.includes(':') ? `[${address}]` : address
  const text = isListed ? address : `${place}:${port} (heard on the LAN)`
  const seed = { text, host: address, port, family: undefined, peer: undefined }
  return seekerOf(seed, {
    resolved: () => undefined,
    mayDial: () => networks.allows(plain),
    isSelf: () => undefined,
    report: (trouble) =>
      deliver({
        type: 'trouble-reported',
        trouble: isListed ? trouble : { ...trouble, heard: true },
      }),
  })
}

/** Keeps one redial task for each wanted peer that this node must dial. */
function wanting(parts: SeekerParts & { readonly self: NodeId; readonly redial: Redial }) {
  const { self, redial, links, dialler, networks, deliver } = parts
  let tasks = new Map<NodeId, string>()
  let forbidden: string | undefined
  const tellForbidden = (address: string | undefined): void => {
    if (address === forbidden) return
    const report = (subject: string, active: boolean) => {
      const reason = 'it lies on no network that records may name'
      const trouble = { code: 'dial-forbidden', subject, reason, active } as const
      deliver({ type: 'trouble-reported', trouble })
    }
    if (forbidden !== undefined) report(forbidden, false)
    if (address !== undefined) report(address, true)
    forbidden = address
  }
  return (peers: readonly WantedPeer[]): void => {
    const outside = peers.find(
      ({ id, addresses }) =>
        addresses.length > 0 && !links.has(id) && dialable(addresses, networks, id).length === 0,
    )
    // Reported once for all, because thousands of records may name the same stranger.
    tellForbidden(outside?.addresses[0])
    const before = tasks
    tasks = new Map()
    for (const { id, addresses, mustDial } of peers) {
      // The peer with the lower id dials. Otherwise there would be two connections.
      if (id <= self && !mustDial) continue
      const text = addresses.join(' ')
      tasks.set(id, text)
      if (before.get(id) === text) continue
      const attempt = async () => {
        if (links.has(id)) return true
        const targets = dialable(addresses, networks, id)
        return targets.length === 0 || (await dialler.dial(targets)).type !== 'failed'
      }
      redial.add({ key: id, restMs: Number.POSITIVE_INFINITY, attempt })
    }
    for (const id of before.keys()) if (!tasks.has(id)) redial.remove(id)
  }
}

/** Accepts only plain TCP addresses. A record must not cause name lookups or use other transports. */
function dialable(addresses: readonly string[], networks: DialNetworks, id?: NodeId): Multiaddr[] {
  return addresses.flatMap((text) => {
    try {
      const [network, transport, ...rest] = multiaddr(text).getComponents()
      const plain = network?.name === 'ip4' || network?.name === 'ip6'
      if (!plain || !network.value || transport?.name !== 'tcp' || rest.length > 0) return []
      if (!networks.allows(network.value)) return []
      return [addressOf(network.value, Number(transport.value), id)]
    } catch {
      // The multiaddr parser throws on malformed text from other nodes.
      return []
    }
  })
}

export interface Libp2pOptions extends NodeSetting {
  /** Part of the names of topics and protocols, so that clusters do not hear each other. */
  readonly cluster: string
  /** This node dials others but cannot be dialled. */
  readonly dialsOnly?: boolean
  /** See `parseSeed`. */
  readonly seeds: readonly string[]
  /**
   * Networks that may be dialled because of a record. Undefined for private and link-local networks and those of the
   * seeds.
   */
  readonly dialNetworks: readonly Prefix[] | undefined
  /** This host's addresses outside its 1:1 NAT. */
  readonly publicAddresses?: readonly string[]
  /** The cluster may span the internet, where its hosts have no network in common. */
  readonly isPublic?: boolean
  /** True for the address of a host in the inventory. */
  readonly isListed?: (ip: string) => boolean
  /** For seeds without a port. */
  readonly defaultPort: number
  /** True if this node has a record of the other one. Unknown nodes are the first to lose at every limit. */
  readonly knows: (node: NodeId) => boolean
  /** True if the node is a member, which is dialled only if the core wants it. */
  readonly hasMember: (node: NodeId) => boolean
  /** Returns the member whose record has this multiaddr. */
  readonly memberAt?: ((address: string) => NodeId | undefined) | undefined
  /** True until this node knows the cluster. */
  readonly joins: () => boolean
  readonly nodesMax: number
  /** Interval between heartbeats of watched neighbours, in ms. */
  readonly watchMs: number
  readonly clock: Clock
  readonly rng: Rng
  readonly lookUp?: LookUp
  readonly traffic: Traffic
}
