/** The simulated network: who can talk to whom, and what gets lost. */

import { parseAddress } from '../../src/core/ip/address.ts'
import type { PeerProbeResult } from '../../src/core/liveness/ring-failure-detector.ts'
import type { NodeId, SignedEntry } from '../../src/core/records/record.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import { defaultTiming } from '../../src/core/vocabulary/config.ts'
import type { SyncMessage } from '../../src/core/vocabulary/sync-message.ts'
import { encodeSyncMessage } from '../../src/wire/codec.ts'
import type { SimulatedConnection } from './connection.ts'
import { HostConnectivity } from './connectivity.ts'
import type { NetworkLocation } from './location.ts'
import type { Random } from './random.ts'
import { SimulatedTransport, type SimulatedTransportDeps } from './transport.ts'
import type { SimulatedWorld } from './world.ts'

export interface NetworkImpairments {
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

/** A node (`transport`) and the connection over which it monitors a peer. */
interface MonitoredConnection {
  readonly transport: SimulatedTransport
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
 * - `monitorDelayFactor`: until a node that monitors a silent peer notices.
 * - `alertDelayFactor`: until the other nodes notice.
 * - `probeTimeoutFactor`: until a dial to the peer times out.
 */
const monitorDelayFactor: readonly [number, number] = [2.2, 2.7]
const alertDelayFactor: readonly [number, number] = [4.4, 5.4]
const probeTimeoutFactor = 1.2
/** How long a connection stays open after the peer falls silent. The delay is picked at random from this range. */
const silenceTimeoutMs: readonly [Millis, Millis] = [25_000, 26_000]
const dialTimeoutMs = 5_000
/** How long a dial waits for the remote agent's handshake after the remote kernel has accepted the connection. */
const handshakeTimeoutMs = 5_000
const { watchMs } = defaultTiming

export class SimulatedNetwork {
  readonly traffic = new Map<NodeId, SimulatedTrafficCounts>()
  /** Counts the effects of simulated packet loss: late heartbeats (`overdue`) and unanswered dials (`silent`). */
  readonly falseAlarmCounts = { overdue: 0, silent: 0 }
  /**
   * Nodes to which dial-backs fail, although other connections succeed. A dial-back is a peer's test of whether the
   * node accepts incoming connections.
   */
  readonly nodesLosingDialBacks = new Set<NodeId>()
  /** The extra loss rate for `pages` messages, which carry parts of the nodes' published container lists. */
  pageLossRate = 0
  #heartbeatLoss: HeartbeatLossPeriod | undefined
  readonly #world: SimulatedWorld
  readonly #random: Random
  readonly #faults: NetworkImpairments
  readonly #transportsByAddress = new Map<string, SimulatedTransport>()
  /** Addresses that once belonged to a host and are currently unused. */
  readonly #vacatedAddresses = new Set<string>()
  /** The first address of each node. */
  readonly #primaryAddresses = new Map<NodeId, string>()
  readonly #connectivity = new HostConnectivity()

  constructor(world: SimulatedWorld, faults: NetworkImpairments) {
    this.#world = world
    this.#random = world.random.fork()
    this.#faults = faults
  }

  /** Called when a process starts to listen. */
  attach(deps: SimulatedTransportDeps): SimulatedTransport {
    const transport = new SimulatedTransport(deps, {
      dial: (address) => this.#dial(transport, address),
      after: (delayMs, action) => this.#world.after(delayMs, action),
      jitter: () => this.#random.between(0.8, 1.2),
    })
    const [primaryAddress] = addressKeysOf(transport)
    if (primaryAddress !== undefined) this.#primaryAddresses.set(deps.id, primaryAddress)
    for (const address of addressKeysOf(transport))
      this.#transportsByAddress.set(address, transport)
    return transport
  }

  /**
   * Sets whether a simulated agent takes part in the cluster. An agent that goes offline closes its connections, but
   * keeps listening on its port.
   */
  setOnline(transport: SimulatedTransport, isOnline: boolean): void {
    transport.isOnline = isOnline
    if (isOnline) return
    for (const connection of transport.connections()) this.#closeConnection(transport, connection)
  }

  /** Detaches a process that has exited. Its kernel closes all connections, so reachable peers notice at once. */
  detach(transport: SimulatedTransport): void {
    transport.stop()
    // A second agent (a clone) may be running with the same node id as the stopped agent. If so, map the id to the
    // clone's address.
    const clone = this.#runningTransports().find(({ id }) => id === transport.id)
    const [primaryAddress] = clone ? addressKeysOf(clone) : []
    if (primaryAddress !== undefined) this.#primaryAddresses.set(transport.id, primaryAddress)
    for (const connection of transport.connections()) {
      const peer = connection.otherEnd(transport)
      this.#closeConnection(transport, connection)
      if (!this.#canReach(transport, peer)) this.#scheduleSilenceTimeouts(peer, connection)
    }
  }

  /** Switches a host's power on or off. The caller must stop the agent process. */
  setPower(id: NodeId, isOn: boolean): void {
    this.#connectivity.setPower(id, isOn)
    this.#silenceUnreachablePeers()
  }

  isPoweredOff(id: NodeId): boolean {
    return this.#connectivity.isPoweredOff(id)
  }

  /** Drops messages from the senders to the receivers. No new connections are possible between them. */
  mute(senders: readonly NodeId[], receivers: readonly NodeId[]): void {
    this.#connectivity.blockOneWay(senders, receivers)
    this.#silenceUnreachablePeers()
  }

  unmute(): void {
    this.#connectivity.clearOneWayBlocks()
    this.#resumeHeartbeats()
  }

  setExtraLatency(id: NodeId, extraMs: Millis): void {
    this.#connectivity.setExtraDelay(id, extraMs)
  }

  /** Changes the host's addresses. Connections to the old ones fall silent. */
  move(
    transport: SimulatedTransport,
    addresses: readonly string[],
    location: NetworkLocation,
  ): void {
    this.setAddresses(transport, addresses, location)
    for (const connection of transport.connections()) {
      const peer = connection.otherEnd(transport)
      // Close the moved host's end of the connection at once, because its kernel resets connections that used a
      // removed address.
      connection.close(transport)
      if (peer.isRunning && connection.markSilent(peer))
        this.#scheduleSilenceTimeouts(peer, connection)
    }
  }

  /** Changes the addresses at which the host can be dialled. */
  setAddresses(
    transport: SimulatedTransport,
    addresses: readonly string[],
    location = transport.location,
  ): void {
    for (const address of addressKeysOf(transport)) {
      if (this.#transportsByAddress.get(address) !== transport) continue
      this.#transportsByAddress.delete(address)
      this.#vacatedAddresses.add(address)
    }
    transport.addresses = addresses
    transport.location = location
    const [primaryAddress] = addressKeysOf(transport)
    if (primaryAddress !== undefined) this.#primaryAddresses.set(transport.id, primaryAddress)
    for (const address of addressKeysOf(transport)) {
      this.#transportsByAddress.set(address, transport)
      this.#vacatedAddresses.delete(address)
    }
  }

  /** Starts dropping heartbeats on the existing connections. Connections opened later are unaffected. */
  set heartbeatLoss(heartbeatLoss: HeartbeatLossPeriod | undefined) {
    this.#heartbeatLoss = heartbeatLoss
    if (heartbeatLoss) this.#scheduleFalseAlarm(heartbeatLoss, this.#monitoredConnections())
  }

  #monitoredConnections(): MonitoredConnection[] {
    return this.#runningTransports().flatMap((transport) =>
      transport
        .connections()
        .filter((connection) => transport.watches(connection.otherEnd(transport).id))
        .map((connection) => ({ transport, connection })),
    )
  }

  /**
   * Schedules the next false alarm: a healthy peer is reported as overdue, because packet loss left two heartbeats in
   * a row unanswered.
   */
  #scheduleFalseAlarm(
    lossPeriod: HeartbeatLossPeriod,
    monitored: readonly MonitoredConnection[],
  ): void {
    const rate = (monitored.length * doubleLossProbability(lossPeriod.lossRate)) / watchMs
    const waitMs = -Math.log(1 - this.#random.next()) / rate
    if (this.#world.now + waitMs > lossPeriod.until) return
    this.#world.after(waitMs, () => {
      const { transport, connection } = monitored[this.#random.below(monitored.length)] ?? {}
      if (transport && connection?.isOpen(transport)) {
        this.falseAlarmCounts.overdue += 1
        connection.markSilent(transport)
        transport.deliver({ type: 'peer-overdue', peer: connection.otherEnd(transport).id })
        this.#endSilence(transport, connection)
      }
      this.#scheduleFalseAlarm(lossPeriod, monitored)
    })
  }

  /** True if the node is unreachable from partition `group`, or if another node has taken its address. */
  isUnreachable(id: NodeId, group: number): boolean {
    const primaryAddress = this.#primaryAddresses.get(id)
    const isReplaced =
      primaryAddress !== undefined && this.#transportsByAddress.get(primaryAddress)?.id !== id
    return this.isPoweredOff(id) || this.groupOf(id) !== group || isReplaced
  }

  /** Freezes an agent. It stops responding, but its kernel keeps the connections open. */
  freeze(transport: SimulatedTransport): void {
    transport.isFrozen = true
    for (const connection of transport.connections()) {
      const peer = connection.otherEnd(transport)
      if (connection.markSilent(peer)) this.#scheduleSilenceTimeouts(peer, connection)
    }
  }

  thaw(transport: SimulatedTransport): void {
    transport.isFrozen = false
    for (const connection of transport.connections()) {
      this.#endSilence(connection.otherEnd(transport), connection)
    }
  }

  /**
   * Splits the network. Nodes in different groups cannot reach each other. Nodes that are not listed are in group 0.
   */
  partition(groups: ReadonlyMap<NodeId, number>): void {
    this.#connectivity.partition(groups)
    this.#silenceUnreachablePeers()
  }

  heal(): void {
    this.#connectivity.heal()
    this.#resumeHeartbeats()
  }

  /** Resumes heartbeats on all connections whose peer is reachable again. */
  #resumeHeartbeats(): void {
    for (const transport of this.#runningTransports()) {
      for (const connection of transport.connections()) {
        const peer = connection.otherEnd(transport)
        if (this.#canReach(transport, peer)) this.#endSilence(transport, connection)
      }
    }
  }

  disconnect(from: SimulatedTransport, peer: NodeId): void {
    const connection = from.connection(peer)
    if (connection) this.#closeConnection(from, connection)
  }

  /** Simulates a liveness probe, which dials the peer afresh, and delivers the outcome as a `peer-probed` event. */
  probe(from: SimulatedTransport, peer: NodeId, addresses: readonly string[]): void {
    const [address] = addresses
    const before = from.connection(peer)
    const answer = (what: PeerProbeResult['type'], afterMs: Millis) =>
      this.#world.after(afterMs, () => {
        if (!from.isRunning) return
        const connection = from.connection(peer)
        const hasFailed = what === 'refused' || what === 'silent' || what === 'displaced'
        // If the probe failed, close the connection to the peer, but only if it predates the probe. As in the real
        // transport, a connection made during the probe stays open.
        if (hasFailed && connection && connection === before)
          this.#closeConnection(from, connection)
        from.deliver({ type: 'peer-probed', peer, answer: { type: what } })
      })
    const roundTripMs = this.#latency(from) + this.#latency(from)
    const to = address === undefined ? undefined : this.#listenerAt(address, from)
    if (address === undefined) return answer('unknown', 0)
    if (!to && (this.#vacatedAddresses.has(address) || this.#isPrivate(address)))
      return answer('silent', watchMs * probeTimeoutFactor)
    // No agent has ever run at `address`. Simulate a closed port, which refuses the connection.
    if (!to) return answer('refused', roundTripMs)
    if (!this.#canReach(from, to)) return answer('silent', watchMs * probeTimeoutFactor)
    if (to !== from && to.isRunning && from.negotiateKey(to) === undefined)
      return answer('hung', roundTripMs)
    if (to === from || (to.isRunning && to.id !== peer)) return answer('displaced', roundTripMs)
    if (!to.isRunning) return answer('refused', roundTripMs)
    if (to.isFrozen) return answer('hung', handshakeTimeoutMs)
    if (to.checkCertificate(from) || from.checkCertificate(to))
      return answer('unknown', roundTripMs)
    if (
      this.#heartbeatLoss &&
      this.#random.chance(doubleLossProbability(this.#heartbeatLoss.lossRate))
    ) {
      this.falseAlarmCounts.silent += 1
      return answer('silent', watchMs * probeTimeoutFactor)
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
    const isThere = this.#listenerAt(addresses[0] ?? '', from)?.id === peer
    const type = isThere && !this.nodesLosingDialBacks.has(peer) ? 'connected' : 'silent'
    const tookMs = type === 'silent' ? watchMs * probeTimeoutFactor : this.#latency(from)
    this.#world.after(tookMs, () =>
      from.deliver({ type: 'dialled-back', peer, addresses, answer: { type } }),
    )
  }

  /**
   * Finds the process listening at an address, as seen from the given host. A host can reach the hosts on its own local
   * network, and all hosts that are not behind NAT.
   */
  #listenerAt(
    address: string,
    { location: { site } }: SimulatedTransport,
  ): SimulatedTransport | undefined {
    return this.#transportsByAddress.get(site + address) ?? this.#transportsByAddress.get(address)
  }

  #isPrivate(address: string): boolean {
    return [...this.#transportsByAddress.keys(), ...this.#vacatedAddresses].some((place) =>
      place.endsWith(address),
    )
  }

  canDeliver(from: NodeId, to: NodeId): boolean {
    return this.#connectivity.canDeliver(from, to)
  }

  groupOf(id: NodeId): number {
    return this.#connectivity.groupOf(id)
  }

  publish(from: SimulatedTransport, entry: SignedEntry): void {
    if (!from.markSeen(entry.hash, this.#world.now)) return
    for (const connection of from.connections())
      this.#gossip(from, connection.otherEnd(from), entry)
  }

  /**
   * Forwards a gossip message to all gossip mesh peers except its sender. Called only for messages that the agent has
   * accepted as valid.
   */
  forward(
    from: SimulatedTransport,
    gossip: { readonly entry: SignedEntry; readonly from: NodeId },
  ): void {
    for (const { otherEnd } of from.mesh())
      if (otherEnd(from).id !== gossip.from) this.#gossip(from, otherEnd(from), gossip.entry)
  }

  send(from: SimulatedTransport, to: NodeId, message: SyncMessage): void {
    const connection = from.connection(to)
    if (!connection) return
    const peer = connection.otherEnd(from)
    const traffic = this.#countTraffic(from, encodeSyncMessage(message).length)
    traffic.syncMessages += 1
    if (message.type === 'probe') traffic.probes += 1
    if (!this.#canDeliver(from, peer)) return
    // The peer has already closed its end, so its kernel resets the connection.
    if (!connection.isOpen(peer)) {
      if (!this.#canReach(from, peer)) return
      return this.#world.after(this.#latency(from, peer), () => connection.close(from))
    }
    if (this.#random.chance(this.#faults.lossRate)) return
    const mayLosePages = message.type === 'pages' && this.pageLossRate > 0
    if (mayLosePages && this.#random.chance(this.pageLossRate)) return
    // Delay the message if necessary, so that it does not overtake earlier messages on the same stream.
    const at = connection.orderedArrivalTime(peer, this.#world.now + this.#latency(from, peer))
    this.#world.scheduleAt(at, () => {
      if (connection.isOpen(peer)) {
        peer.deliver({ type: 'sync-received', peer: from.id, message })
      }
    })
  }

  #gossip(from: SimulatedTransport, to: SimulatedTransport, entry: SignedEntry): void {
    this.#countTraffic(from, entry.envelope.length + 40).gossipMessages += 1
    const connection = from.connection(to.id)
    if (!connection || !this.#canDeliver(from, to) || this.#random.chance(this.#faults.lossRate)) {
      return
    }
    const arrive = (allowDuplicate: boolean) => () => {
      if (connection.isOpen(to))
        to.receive({ entry, from: from.id, allowDuplicate }, this.#world.now)
    }
    const at = this.#world.now + this.#latency(from, to)
    this.#world.scheduleAt(at, arrive(false))
    if (this.#random.chance(this.#faults.duplicateRate)) {
      this.#world.scheduleAt(at + this.#latency(from, to), arrive(true))
    }
  }

  /**
   * Closes `transport`'s end of the connection. If the peer is reachable, its end closes too, after the network
   * latency.
   */
  #closeConnection(
    transport: SimulatedTransport,
    connection: SimulatedConnection<SimulatedTransport>,
  ): void {
    const peer = connection.otherEnd(transport)
    connection.close(transport)
    if (this.#canReach(transport, peer)) {
      this.#world.after(this.#latency(transport, peer), () => connection.close(peer))
    }
  }

  #runningTransports(): SimulatedTransport[] {
    return [...new Set(this.#transportsByAddress.values())].filter(({ isRunning }) => isRunning)
  }

  /** Simulates missing heartbeats at both ends of every connection whose hosts cannot reach each other. */
  #silenceUnreachablePeers(): void {
    for (const transport of this.#runningTransports()) {
      for (const connection of transport.connections()) {
        if (this.#canReach(transport, connection.otherEnd(transport))) continue
        if (connection.markSilent(transport)) this.#scheduleSilenceTimeouts(transport, connection)
      }
    }
  }

  /**
   * Simulates missing heartbeats: reports the peer as overdue, and later closes the connection. The nodes that monitor
   * the peer notice first, and then alert the others.
   */
  #scheduleSilenceTimeouts(
    transport: SimulatedTransport,
    connection: SimulatedConnection<SimulatedTransport>,
  ): void {
    const peer = connection.otherEnd(transport)
    const isStillSilent = () =>
      transport.isRunning &&
      connection.isOpen(transport) &&
      !(peer.isRunning && !peer.isFrozen && this.#canReach(transport, peer))
    const delayFactor = transport.watches(peer.id) ? monitorDelayFactor : alertDelayFactor
    this.#world.after(this.#random.between(...delayFactor) * watchMs, () => {
      if (isStillSilent()) transport.deliver({ type: 'peer-overdue', peer: peer.id })
    })
    this.#world.after(this.#random.between(...silenceTimeoutMs), () => {
      if (isStillSilent()) this.#closeConnection(transport, connection)
    })
  }

  /**
   * Called when a stalled connection can carry traffic again. Delivers a heartbeat or, if the peer has disconnected in
   * the meantime, closes our end.
   */
  #endSilence(
    transport: SimulatedTransport,
    connection: SimulatedConnection<SimulatedTransport>,
  ): void {
    if (!connection.isSilent(transport)) return
    const peer = connection.otherEnd(transport)
    const laterMs = this.#random.between(0, watchMs / 2) + this.#latency(transport, peer)
    this.#world.after(laterMs, () => {
      if (!connection.isOpen(transport) || !this.#canReach(transport, peer)) return
      if (!connection.isOpen(peer)) return connection.close(transport)
      connection.clearSilent(transport)
      transport.deliver({ type: 'digest-received', peer: peer.id, root: peer.stateDigest })
    })
  }

  #dial(from: SimulatedTransport, address: string): void {
    const to = this.#listenerAt(address, from)
    const roundTripMs = this.#latency(from, to) + this.#latency(from, to)
    if (to === from) {
      this.#world.after(roundTripMs, () => from.handleDialResult(address, 'self'))
    } else if (to && !this.#canReach(from, to)) {
      this.#world.after(dialTimeoutMs, () => from.handleDialResult(address, 'failed'))
    } else {
      this.#world.after(roundTripMs, () => this.#completeDial(from, address))
    }
  }

  #completeDial(from: SimulatedTransport, address: string): void {
    const to = this.#listenerAt(address, from)
    const isThere = to?.isRunning && to.isOnline && !to.isFrozen
    if (
      !isThere ||
      !from.isRunning ||
      !this.#canReach(from, to) ||
      from.negotiateKey(to) === undefined
    ) {
      from.handleDialResult(address, 'failed')
      return
    }
    const refusal = to.checkCertificate(from) || from.checkCertificate(to)
    if (refusal) return from.handleRefusal(address, refusal)
    if (!from.connection(to.id)) from.connect(to, address)
    from.handleDialResult(address, 'connected')
  }

  #countTraffic(from: SimulatedTransport, bytes: number): SimulatedTrafficCounts {
    const fresh = { gossipMessages: 0, syncMessages: 0, bytes: 0, probes: 0 }
    const traffic = this.traffic.get(from.id) ?? fresh
    this.traffic.set(from.id, traffic)
    traffic.bytes += bytes
    return traffic
  }

  #canReach(a: SimulatedTransport, b: SimulatedTransport): boolean {
    return this.#connectivity.canConnect(a.id, b.id)
  }

  #canDeliver(from: SimulatedTransport, to: SimulatedTransport): boolean {
    return this.#connectivity.canDeliver(from.id, to.id)
  }

  #latency(...ends: readonly (SimulatedTransport | undefined)[]): Millis {
    let extraMs = 0
    for (const end of ends) extraMs += end ? this.#connectivity.extraDelayMs(end.id) : 0
    return this.#random.between(...this.#faults.latencyMs) + extraMs
  }
}

/**
 * Returns the lookup keys for a host's addresses. Behind NAT, a key includes the name of the private network (`site`),
 * because several such networks may use the same addresses.
 */
const addressKeysOf = ({
  location: { site, natAddress },
  addresses,
}: SimulatedTransport): string[] =>
  addresses.map((address) => (natAddress ? site + address : address))

/** The probability that two consecutive heartbeats each lose their request or their reply. */
const doubleLossProbability = (lossRate: number): number => (1 - (1 - lossRate) ** 2) ** 2
