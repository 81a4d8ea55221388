/** The simulated network: who can talk to whom, and what gets lost. */

import { defaultTiming } from '../../src/core/config.ts'
import { parseAddress } from '../../src/core/ip/address.ts'
import type { PeerProbeResult } from '../../src/core/liveness/watch.ts'
import type { NodeId, SignedEntry } from '../../src/core/records/record.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { SyncMessage } from '../../src/core/sync-message.ts'
import { encodeMessage } from '../../src/wire/codec.ts'
import type { SimulatedConnection } from './connection.ts'
import { HostConnectivity } from './connectivity.ts'
import type { NetworkLocation } from './location.ts'
import type { Random } from './random.ts'
import { SimulatedTransport, type SimulatedTransportDeps } from './transport.ts'
import type { SimulatedWorld } from './world.ts'

export interface NetworkFaults {
  /** The minimum and maximum delay of a message. The variation can reorder gossip messages. */
  readonly latencyMs: readonly [Millis, Millis]
  readonly lossRate: number
  readonly duplicateRate: number
}

/**
 * A period in which the simulated network drops some heartbeats. Unlike real TCP, the simulator never retransmits
 * them.
 */
export interface HeartbeatLossPeriod {
  readonly lossRate: number
  readonly until: Millis
}

/** A node (`station`) and the connection over which it monitors a peer. */
interface Watching {
  readonly station: SimulatedTransport
  readonly connection: SimulatedConnection<SimulatedTransport>
}

export interface SimulatedTrafficCounts {
  gossipMessages: number
  syncMessages: number
  bytes: number
  /** The number of `probe` messages sent. Each one starts a sync exchange between two nodes. */
  probes: number
}

/**
 * Failure detection delays, in multiples of the heartbeat interval `watchMs`:
 * - `watchedShare`: until a node that monitors a silent peer notices.
 * - `alarmedShare`: until the other nodes notice.
 * - `silentShare`: until a dial to the peer times out.
 */
const watchedShare: readonly [number, number] = [2.2, 2.7]
const alarmedShare: readonly [number, number] = [4.4, 5.4]
const silentShare = 1.2
/** How long a connection stays open after the peer falls silent. The delay is picked at random from this range. */
const forgottenMs: readonly [Millis, Millis] = [25_000, 26_000]
const dialTimeoutMs = 5_000
/** How long a dial waits for the remote agent's handshake after the remote kernel has accepted the connection. */
const handshakeMs = 5_000
const { watchMs } = defaultTiming

export class SimulatedNetwork {
  readonly traffic = new Map<NodeId, SimulatedTrafficCounts>()
  /** Counts the effects of simulated packet loss: late heartbeats (`overdue`) and unanswered dials (`silent`). */
  readonly strained = { overdue: 0, silent: 0 }
  /**
   * Nodes to which dial-backs fail, although other connections succeed. A dial-back is a peer's test of whether the
   * node accepts incoming connections.
   */
  readonly losesDialBacks = new Set<NodeId>()
  /** The extra loss rate for `pages` messages, which carry parts of the nodes' published container lists. */
  pageLossRate = 0
  #strain: HeartbeatLossPeriod | undefined
  readonly #world: SimulatedWorld
  readonly #random: Random
  readonly #faults: NetworkFaults
  readonly #stations = new Map<string, SimulatedTransport>()
  /** Addresses that once belonged to a host and are currently unused. */
  readonly #vacant = new Set<string>()
  /** The first address of each node. */
  readonly #homes = new Map<NodeId, string>()
  readonly #lines = new HostConnectivity()

  constructor(world: SimulatedWorld, faults: NetworkFaults) {
    this.#world = world
    this.#random = world.random.fork()
    this.#faults = faults
  }

  /** Called when a process starts to listen. */
  attach(attachment: SimulatedTransportDeps): SimulatedTransport {
    const station = new SimulatedTransport(attachment, {
      dial: (address) => this.#dial(station, address),
      after: (delayMs, action) => this.#world.after(delayMs, action),
      jitter: () => this.#random.between(0.8, 1.2),
    })
    const [home] = placesOf(station)
    if (home !== undefined) this.#homes.set(attachment.id, home)
    for (const address of placesOf(station)) this.#stations.set(address, station)
    return station
  }

  /**
   * Sets whether a simulated agent takes part in the cluster. An agent that goes offline closes its connections, but
   * keeps listening on its port.
   */
  goOnline(station: SimulatedTransport, isOnline: boolean): void {
    station.isOnline = isOnline
    if (isOnline) return
    for (const connection of station.connections()) this.#end(station, connection)
  }

  /** Detaches a process that has exited. Its kernel closes all connections, so reachable peers notice at once. */
  detach(station: SimulatedTransport): void {
    station.stop()
    // A second agent (a clone) may be running with the same node id as the stopped agent. If so, map the id to the
    // clone's address.
    const left = this.#running().find(({ id }) => id === station.id)
    const [home] = left ? placesOf(left) : []
    if (home !== undefined) this.#homes.set(station.id, home)
    for (const connection of station.connections()) {
      const peer = connection.other(station)
      this.#end(station, connection)
      if (!this.#reaches(station, peer)) this.#silence(peer, connection)
    }
  }

  /** Switches a host's power on or off. The caller must stop the agent process. */
  power(id: NodeId, isOn: boolean): void {
    this.#lines.power(id, isOn)
    this.#cut()
  }

  isDark(id: NodeId): boolean {
    return this.#lines.isDark(id)
  }

  /** Drops messages from the senders to the receivers. No new connections are possible between them. */
  mute(senders: readonly NodeId[], receivers: readonly NodeId[]): void {
    this.#lines.mute(senders, receivers)
    this.#cut()
  }

  unmute(): void {
    this.#lines.unmute()
    this.#restore()
  }

  clog(id: NodeId, extraMs: Millis): void {
    this.#lines.clog(id, extraMs)
  }

  /** Changes the host's addresses. Connections to the old ones fall silent. */
  move(station: SimulatedTransport, addresses: readonly string[], location: NetworkLocation): void {
    this.extend(station, addresses, location)
    for (const connection of station.connections()) {
      const peer = connection.other(station)
      // Close the moved host's end of the connection at once, because its kernel resets connections that used a
      // removed address.
      connection.close(station)
      if (peer.isRunning && connection.fallsSilent(peer)) this.#silence(peer, connection)
    }
  }

  /** Changes the addresses at which the host can be dialled. */
  extend(
    station: SimulatedTransport,
    addresses: readonly string[],
    location = station.location,
  ): void {
    for (const address of placesOf(station)) {
      if (this.#stations.get(address) !== station) continue
      this.#stations.delete(address)
      this.#vacant.add(address)
    }
    station.addresses = addresses
    station.location = location
    const [home] = placesOf(station)
    if (home !== undefined) this.#homes.set(station.id, home)
    for (const address of placesOf(station)) {
      this.#stations.set(address, station)
      this.#vacant.delete(address)
    }
  }

  /** Starts dropping heartbeats on the existing connections. Connections opened later are unaffected. */
  set strain(strain: HeartbeatLossPeriod | undefined) {
    this.#strain = strain
    if (strain) this.#miss(strain, this.#watching())
  }

  #watching(): Watching[] {
    return this.#running().flatMap((station) =>
      station
        .connections()
        .filter((connection) => station.watches(connection.other(station).id))
        .map((connection) => ({ station, connection })),
    )
  }

  /**
   * Schedules the next false alarm: a healthy peer is reported as overdue, because packet loss left two heartbeats in
   * a row unanswered.
   */
  #miss(strain: HeartbeatLossPeriod, watching: readonly Watching[]): void {
    const rate = (watching.length * lostTwice(strain.lossRate)) / watchMs
    const waitMs = -Math.log(1 - this.#random.next()) / rate
    if (this.#world.now + waitMs > strain.until) return
    this.#world.after(waitMs, () => {
      const { station, connection } = watching[this.#random.below(watching.length)] ?? {}
      if (station && connection?.isOpen(station)) {
        this.strained.overdue += 1
        connection.fallsSilent(station)
        station.deliver({ type: 'peer-overdue', peer: connection.other(station).id })
        this.#receiveAgain(station, connection)
      }
      this.#miss(strain, watching)
    })
  }

  /** True if the node is unreachable from partition `group`, or if another node has taken its address. */
  isGone(id: NodeId, group: number): boolean {
    const there = this.#homes.get(id)
    const isReplaced = there !== undefined && this.#stations.get(there)?.id !== id
    return this.isDark(id) || this.groupOf(id) !== group || isReplaced
  }

  /** Freezes an agent. It stops responding, but its kernel keeps the connections open. */
  freeze(station: SimulatedTransport): void {
    station.isFrozen = true
    for (const connection of station.connections()) {
      const peer = connection.other(station)
      if (connection.fallsSilent(peer)) this.#silence(peer, connection)
    }
  }

  thaw(station: SimulatedTransport): void {
    station.isFrozen = false
    for (const connection of station.connections()) {
      this.#receiveAgain(connection.other(station), connection)
    }
  }

  /**
   * Splits the network. Nodes in different groups cannot reach each other. Nodes that are not listed are in group 0.
   */
  partition(groups: ReadonlyMap<NodeId, number>): void {
    this.#lines.partition(groups)
    this.#cut()
  }

  heal(): void {
    this.#lines.heal()
    this.#restore()
  }

  /** Resumes heartbeats on all connections whose peer is reachable again. */
  #restore(): void {
    for (const station of this.#running()) {
      for (const connection of station.connections()) {
        const peer = connection.other(station)
        if (this.#reaches(station, peer)) this.#receiveAgain(station, connection)
      }
    }
  }

  disconnect(from: SimulatedTransport, peer: NodeId): void {
    const connection = from.connection(peer)
    if (connection) this.#end(from, connection)
  }

  /** Simulates a liveness probe, which dials the peer afresh, and delivers the outcome as a `peer-probed` event. */
  probe(from: SimulatedTransport, peer: NodeId, addresses: readonly string[]): void {
    const [address] = addresses
    const before = from.connection(peer)
    const answer = (what: PeerProbeResult['type'], afterMs: Millis) =>
      this.#world.after(afterMs, () => {
        if (!from.isRunning) return
        const connection = from.connection(peer)
        const isUseless = what === 'refused' || what === 'silent' || what === 'displaced'
        // If the probe failed, close the connection to the peer, but only if it predates the probe. As in the real
        // transport, a connection made during the probe stays open.
        if (isUseless && connection && connection === before) this.#end(from, connection)
        from.deliver({ type: 'peer-probed', peer, answer: { type: what } })
      })
    const roundTripMs = this.#latency(from) + this.#latency(from)
    const to = address === undefined ? undefined : this.#at(address, from)
    if (address === undefined) return answer('unknown', 0)
    if (!to && (this.#vacant.has(address) || this.#isPrivate(address)))
      return answer('silent', watchMs * silentShare)
    // No agent has ever run at `address`. Simulate a closed port, which refuses the connection.
    if (!to) return answer('refused', roundTripMs)
    if (!this.#reaches(from, to)) return answer('silent', watchMs * silentShare)
    if (to !== from && to.isRunning && from.keyFor(to) === undefined)
      return answer('hung', roundTripMs)
    if (to === from || (to.isRunning && to.id !== peer)) return answer('displaced', roundTripMs)
    if (!to.isRunning) return answer('refused', roundTripMs)
    if (to.isFrozen) return answer('hung', handshakeMs)
    if (to.refuses(from) || from.refuses(to)) return answer('unknown', roundTripMs)
    if (this.#strain && this.#random.chance(lostTwice(this.#strain.lossRate))) {
      this.strained.silent += 1
      return answer('silent', watchMs * silentShare)
    }
    if (peer === from.id) {
      // The probe has reached a clone: another agent with the same node id as the prober. Tell the clone about the
      // duplicate.
      const [, , place = ''] = from.addresses[0]?.split('/') ?? []
      const met = parseAddress(place)
      if (met) this.#world.after(roundTripMs, () => to.deliver({ type: 'self-met', address: met }))
      return answer('connected', roundTripMs)
    }
    this.#world.after(roundTripMs, () => {
      if (from.isRunning && to.isRunning && !from.connection(peer)) from.connect(to, address)
    })
    answer('connected', roundTripMs)
  }

  dialBack(from: SimulatedTransport, peer: NodeId, addresses: readonly string[]): void {
    const isThere = this.#at(addresses[0] ?? '', from)?.id === peer
    const type = isThere && !this.losesDialBacks.has(peer) ? 'connected' : 'silent'
    const tookMs = type === 'silent' ? watchMs * silentShare : this.#latency(from)
    this.#world.after(tookMs, () =>
      from.deliver({ type: 'dialled-back', peer, addresses, answer: { type } }),
    )
  }

  /**
   * Finds the process listening at an address, as seen from the given host. A host can reach the hosts on its own local
   * network, and all hosts that are not behind NAT.
   */
  #at(address: string, { location: { site } }: SimulatedTransport): SimulatedTransport | undefined {
    return this.#stations.get(site + address) ?? this.#stations.get(address)
  }

  #isPrivate(address: string): boolean {
    return [...this.#stations.keys(), ...this.#vacant].some((place) => place.endsWith(address))
  }

  carries(from: NodeId, to: NodeId): boolean {
    return this.#lines.receives(from, to)
  }

  groupOf(id: NodeId): number {
    return this.#lines.groupOf(id)
  }

  publish(from: SimulatedTransport, entry: SignedEntry): void {
    if (!from.remember(entry.hash, this.#world.now)) return
    for (const connection of from.connections()) this.#gossip(from, connection.other(from), entry)
  }

  /**
   * Forwards a gossip message to all gossip mesh peers except its sender. Called only for messages that the agent has
   * accepted as valid.
   */
  forward(
    from: SimulatedTransport,
    gossip: { readonly entry: SignedEntry; readonly from: NodeId },
  ): void {
    for (const { other } of from.mesh())
      if (other(from).id !== gossip.from) this.#gossip(from, other(from), gossip.entry)
  }

  send(from: SimulatedTransport, to: NodeId, message: SyncMessage): void {
    const connection = from.connection(to)
    if (!connection) return
    const peer = connection.other(from)
    const traffic = this.#count(from, encodeMessage(message).length)
    traffic.syncMessages += 1
    if (message.type === 'probe') traffic.probes += 1
    if (!this.#receives(from, peer)) return
    // The peer has already closed its end, so its kernel resets the connection.
    if (!connection.isOpen(peer)) {
      if (!this.#reaches(from, peer)) return
      return this.#world.after(this.#latency(from, peer), () => connection.close(from))
    }
    if (this.#random.chance(this.#faults.lossRate)) return
    const mayLosePages = message.type === 'pages' && this.pageLossRate > 0
    if (mayLosePages && this.#random.chance(this.pageLossRate)) return
    // Delay the message if necessary, so that it does not overtake earlier messages on the same stream.
    const at = connection.inOrder(peer, this.#world.now + this.#latency(from, peer))
    this.#world.plan(at, () => {
      if (connection.isOpen(peer)) {
        peer.deliver({ type: 'sync-received', peer: from.id, message })
      }
    })
  }

  #gossip(from: SimulatedTransport, to: SimulatedTransport, entry: SignedEntry): void {
    this.#count(from, entry.envelope.length + 40).gossipMessages += 1
    const connection = from.connection(to.id)
    if (!connection || !this.#receives(from, to) || this.#random.chance(this.#faults.lossRate)) {
      return
    }
    const arrive = (again: boolean) => () => {
      if (connection.isOpen(to)) to.receive({ entry, from: from.id, again }, this.#world.now)
    }
    const at = this.#world.now + this.#latency(from, to)
    this.#world.plan(at, arrive(false))
    if (this.#random.chance(this.#faults.duplicateRate)) {
      this.#world.plan(at + this.#latency(from, to), arrive(true))
    }
  }

  /**
   * Closes `station`'s end of the connection. If the peer is reachable, its end closes too, after the network latency.
   */
  #end(station: SimulatedTransport, connection: SimulatedConnection<SimulatedTransport>): void {
    const peer = connection.other(station)
    connection.close(station)
    if (this.#reaches(station, peer)) {
      this.#world.after(this.#latency(station, peer), () => connection.close(peer))
    }
  }

  #running(): SimulatedTransport[] {
    return [...new Set(this.#stations.values())].filter(({ isRunning }) => isRunning)
  }

  /** Simulates missing heartbeats at both ends of every connection whose hosts cannot reach each other. */
  #cut(): void {
    for (const station of this.#running()) {
      for (const connection of station.connections()) {
        if (this.#reaches(station, connection.other(station))) continue
        if (connection.fallsSilent(station)) this.#silence(station, connection)
      }
    }
  }

  /**
   * Simulates missing heartbeats: reports the peer as overdue, and later closes the connection. The nodes that monitor
   * the peer notice first, and then alert the others.
   */
  #silence(station: SimulatedTransport, connection: SimulatedConnection<SimulatedTransport>): void {
    const peer = connection.other(station)
    const isStill = () =>
      station.isRunning &&
      connection.isOpen(station) &&
      !(peer.isRunning && !peer.isFrozen && this.#reaches(station, peer))
    const share = station.watches(peer.id) ? watchedShare : alarmedShare
    this.#world.after(this.#random.between(...share) * watchMs, () => {
      if (isStill()) station.deliver({ type: 'peer-overdue', peer: peer.id })
    })
    this.#world.after(this.#random.between(...forgottenMs), () => {
      if (isStill()) this.#end(station, connection)
    })
  }

  /** Delivers the first heartbeat after a silence, or closes this end if the peer has closed its own meanwhile. */
  #receiveAgain(
    station: SimulatedTransport,
    connection: SimulatedConnection<SimulatedTransport>,
  ): void {
    if (!connection.isSilent(station)) return
    const peer = connection.other(station)
    const laterMs = this.#random.between(0, watchMs / 2) + this.#latency(station, peer)
    this.#world.after(laterMs, () => {
      if (!connection.isOpen(station) || !this.#reaches(station, peer)) return
      if (!connection.isOpen(peer)) return connection.close(station)
      connection.speaks(station)
      station.deliver({ type: 'digest-received', peer: peer.id, root: peer.root })
    })
  }

  #dial(from: SimulatedTransport, address: string): void {
    const to = this.#at(address, from)
    const roundTripMs = this.#latency(from, to) + this.#latency(from, to)
    if (to === from) {
      this.#world.after(roundTripMs, () => from.dialled(address, 'self'))
    } else if (to && !this.#reaches(from, to)) {
      this.#world.after(dialTimeoutMs, () => from.dialled(address, 'failed'))
    } else {
      this.#world.after(roundTripMs, () => this.#answer(from, address))
    }
  }

  #answer(from: SimulatedTransport, address: string): void {
    const to = this.#at(address, from)
    const isThere = to?.isRunning && to.isOnline && !to.isFrozen
    if (!isThere || !from.isRunning || !this.#reaches(from, to) || from.keyFor(to) === undefined) {
      from.dialled(address, 'failed')
      return
    }
    const refusal = to.refuses(from) || from.refuses(to)
    if (refusal) return from.refused(address, refusal)
    if (!from.connection(to.id)) from.connect(to, address)
    from.dialled(address, 'connected')
  }

  #count(from: SimulatedTransport, bytes: number): SimulatedTrafficCounts {
    const fresh = { gossipMessages: 0, syncMessages: 0, bytes: 0, probes: 0 }
    const traffic = this.traffic.get(from.id) ?? fresh
    this.traffic.set(from.id, traffic)
    traffic.bytes += bytes
    return traffic
  }

  #reaches(a: SimulatedTransport, b: SimulatedTransport): boolean {
    return this.#lines.reaches(a.id, b.id)
  }

  #receives(from: SimulatedTransport, to: SimulatedTransport): boolean {
    return this.#lines.receives(from.id, to.id)
  }

  #latency(...ends: readonly (SimulatedTransport | undefined)[]): Millis {
    let extraMs = 0
    for (const end of ends) extraMs += end ? this.#lines.extraMs(end.id) : 0
    return this.#random.between(...this.#faults.latencyMs) + extraMs
  }
}

/**
 * Returns the lookup keys for a host's addresses. Behind NAT, a key includes the name of the private network (`site`),
 * because several such networks may use the same addresses.
 */
const placesOf = ({ location: { site, outside }, addresses }: SimulatedTransport): string[] =>
  addresses.map((address) => (outside ? site + address : address))

/** The probability that two consecutive heartbeats each lose their request or their reply. */
const lostTwice = (lossRate: number): number => (1 - (1 - lossRate) ** 2) ** 2
