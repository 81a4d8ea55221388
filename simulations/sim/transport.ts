/** The simulated transport of one process: its dial targets, its connections, and the gossip that it has seen. */

import type { GossipVerdict, WantedPeer } from '../../src/core/effect.ts'
import type { NodeId, SignedEntry } from '../../src/core/records/record.ts'
import { backoffMs, dialBackoff } from '../../src/core/step/backoff.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { TransportEvent } from '../../src/ports/transport.ts'
import { SimulatedConnection } from './connection.ts'
import { type NetworkLocation, publicInternetLocation } from './location.ts'

export interface SimulatedTransportDeps {
  readonly id: NodeId
  /** The host's multiaddrs. */
  readonly addresses: readonly string[]
  readonly location?: NetworkLocation
  /** Returns the source multiaddr of outgoing connections. Defaults to the first of `addresses`. */
  readonly source?: () => string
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
  readonly refusal?: (peer: NodeId, certificate: Uint8Array) => string | undefined
}

export interface SimulatedDialler {
  /** Starts a dial. The result is reported through `dialled`. */
  dial(address: string): void
  after(delayMs: Millis, action: () => void): void
  jitter(): number
}

export interface GossipMessage {
  readonly entry: SignedEntry
  readonly from: NodeId
}

interface Target {
  readonly address: string
  failures: number
  state: 'idle' | 'dialling' | 'waiting' | 'self'
}

/** How long gossipsub remembers message ids. */
const seenMs = 120_000

/** The minimum number of gossip mesh peers. It matches gossipsub's `Dlo` setting in the real transport. */
const meshMin = 3

export class SimulatedTransport {
  location: NetworkLocation
  readonly id: NodeId
  /** The host's current multiaddrs. */
  addresses: readonly string[]
  readonly deliver: (event: TransportEvent) => void
  readonly #dialler: SimulatedDialler
  readonly #source: () => string
  readonly #seeds: readonly string[]
  readonly #members: Pick<SimulatedTransportDeps, 'hasMember' | 'memberAt' | 'keyIds' | 'admitsKey'>
  readonly #certificate: () => Uint8Array
  readonly #refusal: (peer: NodeId, certificate: Uint8Array) => string | undefined
  /** The addresses of the seeds that have refused to admit this node. */
  readonly #closed = new Set<string>()
  /** The node at each dialled address. */
  readonly #found = new Map<string, NodeId>()
  #mine: ReadonlySet<string> = new Set()
  readonly #targets = new Map<string, Target>()
  readonly #connections = new Map<NodeId, SimulatedConnection<SimulatedTransport>>()
  readonly #seen = new Map<string, Millis>()
  readonly #awaitingValidation = new Map<number, GossipMessage>()
  #gossipIds = 0
  #running = true
  #watched: ReadonlySet<NodeId> = new Set()
  /** The state digest that this node sends in its heartbeats. */
  root = '0'.repeat(16)
  /** True while the process is suspended. Its kernel keeps working. */
  isFrozen = false
  /** True if the process dials peers and accepts connections. */
  #isOnline = false
  #wanted: readonly string[] = []
  #reportedSelf = false

  constructor(attachment: SimulatedTransportDeps, dialler: SimulatedDialler) {
    this.id = attachment.id
    this.location = attachment.location ?? publicInternetLocation
    this.#source = attachment.source ?? (() => this.addresses[0] ?? '')
    this.addresses = attachment.addresses
    this.#seeds = attachment.seeds
    this.#wanted = attachment.seeds
    this.#members = attachment
    this.#certificate = attachment.certificate ?? (() => new Uint8Array())
    this.#refusal = attachment.refusal ?? (() => undefined)
    this.#dialler = dialler
    this.deliver = (event) => {
      if (this.#running) attachment.deliver(event)
    }
  }

  get isRunning(): boolean {
    return this.#running
  }

  watches(peer: NodeId): boolean {
    return this.#watched.has(peer)
  }

  get isOnline(): boolean {
    return this.#isOnline
  }

  set isOnline(isOnline: boolean) {
    this.#isOnline = isOnline
    this.#aimAt(isOnline ? this.#wanted : [])
  }

  stop(): void {
    this.#running = false
    this.#targets.clear()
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
  want(peers: readonly WantedPeer[]): void {
    this.#watched = new Set(peers.flatMap(({ id, watched }) => (watched ? [id] : [])))
    const mine = peers
      .filter(({ id, mustDial }) => this.id < id || mustDial)
      .flatMap(({ addresses }) => addresses.slice(0, 1))
    this.#mine = new Set(mine)
    this.#wanted = [...this.#seeds, ...mine]
    if (this.#isOnline) this.#aimAt(this.#wanted)
  }

  /**
   * Negotiates the cluster key for a connection to `to`. Returns its id, an empty string if neither side has keys, or
   * undefined if no key is acceptable to both.
   */
  keyFor(to: SimulatedTransport): string | undefined {
    const ours = this.#members.keyIds?.() ?? []
    const theirs = to.#members.keyIds?.() ?? []
    const keyId = ours.length + theirs.length === 0 ? '' : ours.find((id) => theirs.includes(id))
    if (keyId === undefined) return undefined
    const admits = (one: SimulatedTransport, other: SimulatedTransport) =>
      one.#members.admitsKey?.(other.id, keyId) ?? true
    return admits(this, to) && admits(to, this) ? keyId : undefined
  }

  /** Connects to a process that has answered a dial, provided that both sides accept a common cluster key. */
  connect(to: SimulatedTransport, address: string): void {
    const keyId = this.keyFor(to)
    if (keyId === undefined) return
    // Close any old connection that the other side still holds without knowing that it is dead.
    to.connection(this.id)?.close(to)
    const connection = new SimulatedConnection<SimulatedTransport>(this, to)
    const { site, outside } = this.location
    const isTranslated = outside && site !== to.location.site
    to.opened(connection, isTranslated ? `/ip4/${outside.text}/tcp/1` : this.#source(), keyId)
    this.opened(connection, address, keyId)
  }

  opened(connection: SimulatedConnection<SimulatedTransport>, address: string, keyId = ''): void {
    const peer = connection.other(this).id
    for (const one of [address, ...connection.other(this).addresses.slice(0, 1)])
      this.#found.set(one, peer)
    this.#connections.set(peer, connection)
    this.#graft()
    this.deliver({
      type: 'peer-connected',
      peer,
      address: socketOf(address),
      ...(keyId && { keyId }),
    })
  }

  /** Called once when this end of a connection closes. */
  closed(connection: SimulatedConnection<SimulatedTransport>): void {
    const peer = connection.other(this)
    this.#connections.delete(peer.id)
    this.#graft()
    this.deliver({ type: 'peer-disconnected', peer: peer.id })
    for (const address of peer.addresses) this.#dialLater(address)
  }

  mesh(): SimulatedConnection<SimulatedTransport>[] {
    return this.connections().filter(({ isInMesh }) => isInMesh)
  }

  /**
   * Adds connections to the gossip mesh until it has `meshMin`. Unlike gossipsub, the simulation never prunes the mesh
   * or advertises messages outside it.
   */
  #graft(): void {
    const lacking = meshMin - this.mesh().length
    if (lacking <= 0) return
    const load = ({ other }: SimulatedConnection<SimulatedTransport>) => other(this).mesh().length
    const others = this.connections().filter(({ isInMesh }) => !isInMesh)
    for (const connection of others.sort((a, b) => load(a) - load(b)).slice(0, lacking))
      connection.isInMesh = true
  }

  /**
   * Checks a peer's certificate. Returns the reason for rejecting it, after notifying the agent, or undefined if
   * the peer is admitted.
   */
  refuses(peer: SimulatedTransport): string | undefined {
    const certificate = peer.#certificate()
    const reason = this.#refusal(peer.id, certificate)
    const address = socketOf(peer.addresses[0] ?? '')
    if (reason) this.deliver({ type: 'peer-refused', peer: peer.id, address, certificate })
    return reason
  }

  /** Called when a handshake with the address failed because either side rejected the other. */
  refused(address: string, reason: string): void {
    if (this.#seeds.includes(address) && !this.#closed.has(address)) {
      this.#closed.add(address)
      this.#reportClosed(address, reason)
    }
    this.dialled(address, 'failed')
  }

  #reportClosed(subject: string, reason: string): void {
    const report = { code: 'not-admitted', subject, reason, active: reason !== '' } as const
    this.deliver({ type: 'problem-reported', report })
  }

  dialled(address: string, answer: 'connected' | 'failed' | 'self'): void {
    if (answer === 'connected' && this.#closed.delete(address)) this.#reportClosed(address, '')
    const target = this.#targets.get(address)
    if (!target) return
    target.state = answer === 'self' ? 'self' : 'idle'
    if (answer === 'connected') target.failures = 0
    if (answer === 'failed') this.#dialLater(address)
    const isAlone =
      answer === 'self' && this.#seeds.every((seed) => this.#targets.get(seed)?.state === 'self')
    if (isAlone && !this.#reportedSelf) {
      this.#reportedSelf = true
      this.deliver({ type: 'seeds-are-self' })
    }
  }

  /** Adds a message to the cache of seen messages. Returns false if it was already there. */
  remember(hash: string, now: Millis): boolean {
    for (const [old, at] of this.#seen) {
      if (at > now) break
      this.#seen.delete(old)
    }
    if (this.#seen.has(hash)) return false
    this.#seen.set(hash, now + seenMs)
    return true
  }

  /**
   * Passes new gossip to the agent. With `again`, a duplicate is delivered too, as happens after gossipsub's cache is
   * reset.
   */
  receive(gossip: GossipMessage & { readonly again: boolean }, now: Millis): void {
    if (!this.remember(gossip.entry.hash, now) && !gossip.again) return
    this.#gossipIds += 1
    this.#awaitingValidation.set(this.#gossipIds, gossip)
    const { entry, from } = gossip
    this.deliver({ type: 'gossip-received', id: this.#gossipIds, from, entry })
  }

  /** Applies the agent's validation result to a gossip message. Returns the message if it is to be forwarded. */
  reportValidation(id: number, verdict: GossipVerdict): GossipMessage | undefined {
    const gossip = this.#awaitingValidation.get(id)
    this.#awaitingValidation.delete(id)
    return verdict === 'accept' ? gossip : undefined
  }

  #aimAt(addresses: readonly string[]): void {
    const wanted = new Set(addresses)
    for (const address of this.#targets.keys()) {
      if (!wanted.has(address)) this.#targets.delete(address)
    }
    for (const address of wanted) {
      if (this.#targets.has(address)) continue
      this.#targets.set(address, { address, failures: 0, state: 'idle' })
      this.#dial(address)
    }
  }

  #dial(address: string): void {
    const target = this.#targets.get(address)
    if (target?.state !== 'idle') return
    if (this.#isConnectedAt(address)) return this.dialled(address, 'connected')
    // Do not dial a seed that is a known cluster member, because its neighbours in the overlay ring will dial it.
    // Check again later.
    if (this.#isLooseSeed(address)) {
      if (this.#closed.delete(address)) this.#reportClosed(address, '')
      return this.#dialLater(address)
    }
    target.state = 'dialling'
    this.#dialler.dial(address)
  }

  #dialLater(address: string): void {
    const target = this.#targets.get(address)
    if (target?.state !== 'idle') return
    target.state = 'waiting'
    target.failures += 1
    const delayMs = backoffMs(dialBackoff, target.failures) * this.#dialler.jitter()
    this.#dialler.after(delayMs, () => {
      if (this.#targets.get(address) !== target) return
      target.state = 'idle'
      this.#dial(address)
    })
  }

  #isLooseSeed(address: string): boolean {
    if (this.#connections.size === 0 || this.#mine.has(address)) return false
    const found = this.#found.get(address) ?? this.#members.memberAt?.(address)
    return found !== undefined && this.#members.hasMember(found)
  }

  #isConnectedAt(address: string): boolean {
    return this.connections().some((connection) =>
      connection.other(this).addresses.includes(address),
    )
  }
}

const socketOf = (multiaddr: string): string =>
  multiaddr.replace(/^.ip4.(.*).tcp./, '$1:').replace(/^.ip6.(.*).tcp./, '[$1]:')
