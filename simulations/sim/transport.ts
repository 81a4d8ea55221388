/** The simulated transport of one process: its dial targets, its connections, and the gossip that it has seen. */

import type { NodeId, SignedEntry } from '../../src/core/records/record.ts'
import { backoffMs, dialBackoff } from '../../src/core/step/backoff.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { DesiredPeerConnection, GossipVerdict } from '../../src/core/vocabulary/effect.ts'
import type { TransportEvent } from '../../src/ports/transport.ts'
import { SimulatedConnection } from './connection.ts'
import { type NetworkLocation, publicInternetLocation } from './location.ts'

export interface SimulatedTransportDeps {
  readonly id: NodeId
  /** The host's multiaddrs. */
  readonly addresses: readonly string[]
  readonly location?: NetworkLocation
  /** Returns the source multiaddr of outgoing connections. Defaults to the first of `addresses`. */
  readonly sourceAddress?: () => string
  /** The seeds' multiaddrs. */
  readonly seeds: readonly string[]
  /** True if the agent knows the node as a cluster member. */
  readonly hasMember: (node: NodeId) => boolean
  readonly memberAt?: (address: string) => NodeId | undefined
  readonly deliver: (event: TransportEvent) => void
  /** Returns the ids of the agent's cluster keys, in the order in which they are offered. */
  readonly keyIds?: () => readonly string[]
  readonly admitsKey?: (peer: NodeId, keyId: string) => boolean
  /** Returns the certificate to present to peers. */
  readonly certificate?: () => Uint8Array
  /** Returns the reason for rejecting a peer with this certificate, or undefined to admit it. */
  readonly refusalReason?: (peer: NodeId, certificate: Uint8Array) => string | undefined
}

export interface SimulatedDialler {
  /** Starts a dial. The result is reported through `handleDialResult`. */
  dial(address: string): void
  after(delayMs: Millis, action: () => void): void
  jitter(): number
}

export interface GossipMessage {
  readonly entry: SignedEntry
  readonly from: NodeId
}

interface DialTarget {
  readonly address: string
  failures: number
  state: 'idle' | 'dialling' | 'waiting' | 'self'
}

/** How long gossipsub remembers message ids. */
const seenCacheTtlMs = 120_000

/** The minimum number of gossip mesh peers. It matches gossipsub's `Dlo` setting in the real transport. */
const meshPeersMin = 3

export class SimulatedTransport {
  location: NetworkLocation
  readonly id: NodeId
  /** The host's current multiaddrs. */
  addresses: readonly string[]
  readonly deliver: (event: TransportEvent) => void
  readonly #dialler: SimulatedDialler
  readonly #sourceAddress: () => string
  readonly #seeds: readonly string[]
  readonly #membership: Pick<
    SimulatedTransportDeps,
    'hasMember' | 'memberAt' | 'keyIds' | 'admitsKey'
  >
  readonly #certificate: () => Uint8Array
  readonly #refusalReason: (peer: NodeId, certificate: Uint8Array) => string | undefined
  /** The addresses of the seeds that have refused to admit this node. */
  readonly #refusingSeeds = new Set<string>()
  /** The node at each dialled address. */
  readonly #nodesByAddress = new Map<string, NodeId>()
  #peerAddressesToDial: ReadonlySet<string> = new Set()
  readonly #dialTargets = new Map<string, DialTarget>()
  readonly #connections = new Map<NodeId, SimulatedConnection<SimulatedTransport>>()
  readonly #seenMessages = new Map<string, Millis>()
  readonly #awaitingValidation = new Map<number, GossipMessage>()
  #lastGossipId = 0
  #running = true
  #watchedPeers: ReadonlySet<NodeId> = new Set()
  /** The state digest that this node sends in its heartbeats. */
  stateDigest = '0'.repeat(16)
  /** True while the process is suspended. Its kernel keeps working. */
  isFrozen = false
  /** True if the process dials peers and accepts connections. */
  #isOnline = false
  #wantedAddresses: readonly string[] = []
  #hasReportedSeedsAreSelf = false

  constructor(deps: SimulatedTransportDeps, dialler: SimulatedDialler) {
    this.id = deps.id
    this.location = deps.location ?? publicInternetLocation
    this.#sourceAddress = deps.sourceAddress ?? (() => this.addresses[0] ?? '')
    this.addresses = deps.addresses
    this.#seeds = deps.seeds
    this.#wantedAddresses = deps.seeds
    this.#membership = deps
    this.#certificate = deps.certificate ?? (() => new Uint8Array())
    this.#refusalReason = deps.refusalReason ?? (() => undefined)
    this.#dialler = dialler
    this.deliver = (event) => {
      if (this.#running) deps.deliver(event)
    }
  }

  get isRunning(): boolean {
    return this.#running
  }

  watches(peer: NodeId): boolean {
    return this.#watchedPeers.has(peer)
  }

  get isOnline(): boolean {
    return this.#isOnline
  }

  set isOnline(isOnline: boolean) {
    this.#isOnline = isOnline
    this.#setDialTargets(isOnline ? this.#wantedAddresses : [])
  }

  stop(): void {
    this.#running = false
    this.#dialTargets.clear()
  }

  /** Returns the open connections, oldest first. */
  connections(): SimulatedConnection<SimulatedTransport>[] {
    return [...this.#connections.values()]
  }

  connection(peer: NodeId): SimulatedConnection<SimulatedTransport> | undefined {
    return this.#connections.get(peer)
  }

  /**
   * Sets the peers to stay connected to. Of two peers, the one with the lower id dials, unless `mustDial` makes this
   * node dial anyway. Only a peer's first address is dialled. Seeds always remain dial targets.
   */
  setWantedPeers(peers: readonly DesiredPeerConnection[]): void {
    this.#watchedPeers = new Set(peers.flatMap(({ id, watched }) => (watched ? [id] : [])))
    const addressesToDial = peers
      .filter(({ id, mustDial }) => this.id < id || mustDial)
      .flatMap(({ addresses }) => addresses.slice(0, 1))
    this.#peerAddressesToDial = new Set(addressesToDial)
    this.#wantedAddresses = [...this.#seeds, ...addressesToDial]
    if (this.#isOnline) this.#setDialTargets(this.#wantedAddresses)
  }

  /**
   * Negotiates the cluster key for a connection to `to`. Returns its id, an empty string if neither side has keys, or
   * undefined if no key is acceptable to both.
   */
  negotiateKey(to: SimulatedTransport): string | undefined {
    const ours = this.#membership.keyIds?.() ?? []
    const theirs = to.#membership.keyIds?.() ?? []
    const keyId = ours.length + theirs.length === 0 ? '' : ours.find((id) => theirs.includes(id))
    if (keyId === undefined) return undefined
    const admits = (one: SimulatedTransport, other: SimulatedTransport) =>
      one.#membership.admitsKey?.(other.id, keyId) ?? true
    return admits(this, to) && admits(to, this) ? keyId : undefined
  }

  /** Connects to a process that has answered a dial, provided that both sides accept a common cluster key. */
  connect(to: SimulatedTransport, address: string): void {
    const keyId = this.negotiateKey(to)
    if (keyId === undefined) return
    // Close any old connection that the other side still holds without knowing that it is dead.
    to.connection(this.id)?.close(to)
    const connection = new SimulatedConnection<SimulatedTransport>(this, to)
    const { site, natAddress } = this.location
    const isTranslated = natAddress && site !== to.location.site
    to.handleOpened(
      connection,
      isTranslated ? `/ip4/${natAddress.text}/tcp/1` : this.#sourceAddress(),
      keyId,
    )
    this.handleOpened(connection, address, keyId)
  }

  handleOpened(
    connection: SimulatedConnection<SimulatedTransport>,
    address: string,
    keyId = '',
  ): void {
    const peer = connection.otherEnd(this).id
    for (const one of [address, ...connection.otherEnd(this).addresses.slice(0, 1)])
      this.#nodesByAddress.set(one, peer)
    this.#connections.set(peer, connection)
    this.#fillGossipMesh()
    this.deliver({
      type: 'peer-connected',
      peer,
      address: multiaddrToHostPort(address),
      ...(keyId && { keyId }),
    })
  }

  /** Called once when this end of a connection closes. */
  handleClose(connection: SimulatedConnection<SimulatedTransport>): void {
    const peer = connection.otherEnd(this)
    this.#connections.delete(peer.id)
    this.#fillGossipMesh()
    this.deliver({ type: 'peer-disconnected', peer: peer.id })
    for (const address of peer.addresses) this.#dialLater(address)
  }

  mesh(): SimulatedConnection<SimulatedTransport>[] {
    return this.connections().filter(({ isInMesh }) => isInMesh)
  }

  /**
   * Adds connections to the gossip mesh until it has `meshPeersMin`. Unlike gossipsub, the simulation never prunes the
   * mesh or advertises messages outside it.
   */
  #fillGossipMesh(): void {
    const lacking = meshPeersMin - this.mesh().length
    if (lacking <= 0) return
    const load = ({ otherEnd }: SimulatedConnection<SimulatedTransport>) =>
      otherEnd(this).mesh().length
    const others = this.connections().filter(({ isInMesh }) => !isInMesh)
    for (const connection of others.sort((a, b) => load(a) - load(b)).slice(0, lacking))
      connection.isInMesh = true
  }

  /**
   * Checks a peer's certificate. Returns the reason for rejecting it, after notifying the agent, or undefined if
   * the peer is admitted.
   */
  checkCertificate(peer: SimulatedTransport): string | undefined {
    const certificate = peer.#certificate()
    const reason = this.#refusalReason(peer.id, certificate)
    const address = multiaddrToHostPort(peer.addresses[0] ?? '')
    if (reason) this.deliver({ type: 'peer-refused', peer: peer.id, address, certificate })
    return reason
  }

  /** Called when a handshake with the address failed because either side rejected the other. */
  handleRefusal(address: string, reason: string): void {
    if (this.#seeds.includes(address) && !this.#refusingSeeds.has(address)) {
      this.#refusingSeeds.add(address)
      this.#reportSeedRefusal(address, reason)
    }
    this.handleDialResult(address, 'failed')
  }

  #reportSeedRefusal(subject: string, reason: string): void {
    const report = { code: 'not-admitted', subject, reason, active: reason !== '' } as const
    this.deliver({ type: 'problem-reported', report })
  }

  handleDialResult(address: string, answer: 'connected' | 'failed' | 'self'): void {
    if (answer === 'connected' && this.#refusingSeeds.delete(address))
      this.#reportSeedRefusal(address, '')
    const target = this.#dialTargets.get(address)
    if (!target) return
    target.state = answer === 'self' ? 'self' : 'idle'
    if (answer === 'connected') target.failures = 0
    if (answer === 'failed') this.#dialLater(address)
    const isAlone =
      answer === 'self' &&
      this.#seeds.every((seed) => this.#dialTargets.get(seed)?.state === 'self')
    if (isAlone && !this.#hasReportedSeedsAreSelf) {
      this.#hasReportedSeedsAreSelf = true
      this.deliver({ type: 'seeds-are-self' })
    }
  }

  /** Adds a message to the cache of seen messages. Returns false if it was already there. */
  markSeen(hash: string, now: Millis): boolean {
    for (const [old, at] of this.#seenMessages) {
      if (at > now) break
      this.#seenMessages.delete(old)
    }
    if (this.#seenMessages.has(hash)) return false
    this.#seenMessages.set(hash, now + seenCacheTtlMs)
    return true
  }

  /**
   * Passes new gossip to the agent. With `allowDuplicate`, a duplicate is delivered too, as happens after gossipsub's
   * cache is reset.
   */
  receive(gossip: GossipMessage & { readonly allowDuplicate: boolean }, now: Millis): void {
    if (!this.markSeen(gossip.entry.hash, now) && !gossip.allowDuplicate) return
    this.#lastGossipId += 1
    this.#awaitingValidation.set(this.#lastGossipId, gossip)
    const { entry, from } = gossip
    this.deliver({ type: 'gossip-received', id: this.#lastGossipId, from, entry })
  }

  /** Applies the agent's validation result to a gossip message. Returns the message if it is to be forwarded. */
  reportValidation(id: number, verdict: GossipVerdict): GossipMessage | undefined {
    const gossip = this.#awaitingValidation.get(id)
    this.#awaitingValidation.delete(id)
    return verdict === 'accept' ? gossip : undefined
  }

  #setDialTargets(addresses: readonly string[]): void {
    const wanted = new Set(addresses)
    for (const address of this.#dialTargets.keys()) {
      if (!wanted.has(address)) this.#dialTargets.delete(address)
    }
    for (const address of wanted) {
      if (this.#dialTargets.has(address)) continue
      this.#dialTargets.set(address, { address, failures: 0, state: 'idle' })
      this.#dial(address)
    }
  }

  #dial(address: string): void {
    const target = this.#dialTargets.get(address)
    if (target?.state !== 'idle') return
    if (this.#isConnectedAt(address)) return this.handleDialResult(address, 'connected')
    // Do not dial this seed address now: it belongs to a cluster member, which other members already monitor.
    if (this.#isSkippableSeed(address)) {
      if (this.#refusingSeeds.delete(address)) this.#reportSeedRefusal(address, '')
      return this.#dialLater(address)
    }
    target.state = 'dialling'
    this.#dialler.dial(address)
  }

  #dialLater(address: string): void {
    const target = this.#dialTargets.get(address)
    if (target?.state !== 'idle') return
    target.state = 'waiting'
    target.failures += 1
    const delayMs = backoffMs(dialBackoff, target.failures) * this.#dialler.jitter()
    this.#dialler.after(delayMs, () => {
      if (this.#dialTargets.get(address) !== target) return
      target.state = 'idle'
      this.#dial(address)
    })
  }

  #isSkippableSeed(address: string): boolean {
    if (this.#connections.size === 0 || this.#peerAddressesToDial.has(address)) return false
    const found = this.#nodesByAddress.get(address) ?? this.#membership.memberAt?.(address)
    return found !== undefined && this.#membership.hasMember(found)
  }

  #isConnectedAt(address: string): boolean {
    return this.connections().some((connection) =>
      connection.otherEnd(this).addresses.includes(address),
    )
  }
}

const multiaddrToHostPort = (multiaddr: string): string =>
  multiaddr.replace(/^.ip4.(.*).tcp./, '$1:').replace(/^.ip6.(.*).tcp./, '[$1]:')
