/** Dials peers and explains failures to the operator. Never throws. */

import type { Connection, PeerId } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { PeerProbeResult } from '../../core/liveness/ring-failure-detector.ts'
import type { NodeId } from '../../core/records/record.ts'
import type { Clock } from '../../ports/clock.ts'
import { errorCodeOf, errorMessageOf } from '../../ports/errors.ts'
import { parseRefusalReason } from './encrypters.ts'
import type { HungPeerMonitor } from './hung-peer-monitor.ts'
import { isEncryptionHandshakeTimeout } from './internals/error-messages.ts'
import { selfConnectionErrorMessage } from './internals/self-dial-detection.ts'

export type DialOutcome =
  | { readonly type: 'connected'; readonly peer: NodeId }
  | { readonly type: 'self' }
  | DialFailure

export interface DialFailure {
  readonly type: 'failed'
  /** Why the dial failed. With `handshake-failed`, the TCP connection succeeded, so the host is known to exist. */
  readonly code: 'seed-unreachable' | 'handshake-failed' | 'not-admitted'
  readonly reason: string
  readonly keysDiffer?: true
}

export interface DiallerDeps {
  /** libp2p's `dial` method. */
  readonly dial: (
    addresses: readonly Multiaddr[],
    options: {
      onProgress: (event: { type: string }) => void
      signal?: AbortSignal
      /** If true, a new connection is opened even if the peer is already connected. */
      force?: boolean
    },
  ) => Promise<Connection>
  readonly clock: Clock
  readonly self: NodeId
  /**
   * Returns how many cluster keys this node can try in a handshake. If a peer refuses the key, the dial is repeated,
   * up to this many attempts in total.
   */
  readonly keyCount: () => number
  readonly hungPeers: Pick<HungPeerMonitor, 'openSentinel' | 'checkStillHung'>
  /**
   * Waits for the peer to prove that it belongs to this cluster. Resolves with undefined on success, or with the reason
   * for the failure.
   */
  readonly awaitMembershipProof: (peer: NodeId) => Promise<string | undefined>
}

interface ConnectOptions {
  readonly signal?: AbortSignal
  readonly force?: boolean
  /** Called just before the TCP connection attempt starts. */
  connects?(): void
}

/** Limit on simultaneous dials. More handshakes would slow each other down until they time out. */
const concurrentDialsMax = 16
/**
 * Throttling after a slow handshake. If one takes longer than `handshakeMs`, concurrent dials are limited to
 * `slow.dialsMax` for the next `forMs`.
 */
const slow = { handshakeMs: 1_000, forMs: 10_000, dialsMax: 2 }

export class Dialler {
  readonly #deps: DiallerDeps
  /**
   * The id of the peer that answered at each dialled address. It is recorded before the connection is fully set up.
   */
  readonly #peerByAddress = new Map<string, NodeId>()
  readonly #keyRefusals = new Map<string, string>()
  readonly #responseCallbacks = new Map<string, () => void>()
  readonly #queuedDials: (() => void)[] = []
  /** The peers whose liveness is being probed right now, each with the controller that aborts its probe. */
  readonly #activeProbes = new Map<NodeId, AbortController>()
  #running = 0
  #throttledUntil = Number.NEGATIVE_INFINITY

  constructor(deps: DiallerDeps) {
    this.#deps = deps
  }

  /**
   * Connects to the first address that responds. The `onTcpConnected` callback runs as soon as the TCP connection is
   * established. If too many dials are running, this dial waits in a queue.
   */
  async dial(
    addresses: readonly Multiaddr[],
    onTcpConnected: () => void = () => undefined,
  ): Promise<DialOutcome> {
    const { clock } = this.#deps
    await new Promise<void>((resolve) => {
      this.#queuedDials.push(resolve)
      this.#startQueuedDials()
    })
    let reachedAt = Number.POSITIVE_INFINITY
    try {
      return await this.#dial(addresses, () => {
        reachedAt = clock.now()
        onTcpConnected()
      })
    } finally {
      if (clock.now() - reachedAt > slow.handshakeMs)
        this.#throttledUntil = clock.now() + slow.forMs
      this.#running -= 1
      this.#startQueuedDials()
    }
  }

  #startQueuedDials(): void {
    const limit = this.#deps.clock.now() < this.#throttledUntil ? slow.dialsMax : concurrentDialsMax
    for (const start of this.#queuedDials.splice(0, Math.max(0, limit - this.#running))) {
      this.#running += 1
      start()
    }
  }

  /**
   * Checks whether a peer is alive by connecting to all its addresses at once, and returns the best result. Probes
   * bypass the dial queue. `connectTimeoutMs` is the TCP connect timeout.
   *
   * Pass addresses without a peer id, so that the probe can also detect that a different node now has the address.
   */
  async probe(
    peer: NodeId,
    addresses: readonly Multiaddr[],
    connectTimeoutMs: number,
  ): Promise<PeerProbeResult> {
    if (addresses.length === 0 || this.#activeProbes.has(peer)) return { type: 'unknown' }
    const controller = new AbortController()
    this.#activeProbes.set(peer, controller)
    try {
      const answer = await this.identify(peer, addresses, connectTimeoutMs, controller.signal)
      // Report an aborted probe as `unknown`, unless it had already connected. The caller must learn of a new
      // connection in order to close it.
      return controller.signal.aborted && answer.type !== 'connected' ? { type: 'unknown' } : answer
    } finally {
      this.#activeProbes.delete(peer)
    }
  }

  /**
   * Called when a peer replies after missing its heartbeat deadline. Aborts our probe of the peer: it is merely busy,
   * and the probe's handshake would add to its load.
   */
  handlePeerRecovered(peer: NodeId): void {
    this.#activeProbes.get(peer)?.abort()
  }

  /**
   * Finds out which node answers at the addresses. Unlike `probe`, it adds no second connection to a peer that is
   * already connected.
   */
  async identify(
    peer: NodeId,
    addresses: readonly Multiaddr[],
    connectTimeoutMs: number,
    signal?: AbortSignal,
  ): Promise<PeerProbeResult> {
    const answers = await Promise.all(
      addresses.map((address) => this.#probeOne(peer, address, connectTimeoutMs, signal)),
    )
    // Ignore a `displaced` result (a different node answered) except at the peer's first, primary address. The peer
    // may share its other addresses with other nodes.
    const conclusive = answers.filter(({ type }, at) => at === 0 || type !== 'displaced')
    const best = probeResultRanking.find((type) =>
      conclusive.some((answer) => answer.type === type),
    )
    return { type: best ?? 'unknown' }
  }

  async #probeOne(
    peer: NodeId,
    address: Multiaddr,
    connectTimeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<PeerProbeResult> {
    const { hungPeers } = this.#deps
    const stillHung = hungPeers.checkStillHung(address)
    if (stillHung && (await stillHung)) return { type: 'hung' }
    const answer = await this.#probeByDial(peer, address, connectTimeoutMs, signal)
    if (answer.type === 'hung' && !signal?.aborted) hungPeers.openSentinel(address)
    return answer
  }

  async #probeByDial(
    peer: NodeId,
    address: Multiaddr,
    connectTimeoutMs: number,
    signal: AbortSignal | undefined,
  ): Promise<PeerProbeResult> {
    if (signal?.aborted) return { type: 'unknown' }
    const { clock } = this.#deps
    const abort = new AbortController()
    signal?.addEventListener('abort', () => abort.abort())
    let answered = false
    let isLate = false
    let cancel = (): void => undefined
    // Start the `connectTimeoutMs` timeout only when the TCP connection attempt begins. Otherwise a busy process could
    // use up the whole timeout before it has even tried to connect.
    const connects = () => {
      cancel()
      const dueAt = clock.now() + connectTimeoutMs
      cancel = clock.schedule(dueAt, () => {
        isLate = clock.now() - dueAt > connectTimeoutMs / 2
        // Abort only after one more round of I/O. Timers run before sockets are read, so in a busy process the answer
        // may be waiting unread.
        setImmediate(() => answered || abort.abort())
      })
    }
    try {
      const answers = () => {
        answered = true
      }
      const options = { signal: abort.signal, force: true, connects }
      const found = await this.#connectWithAnyKey([address], answers, options)
      return { type: found === peer ? 'connected' : 'displaced' }
    } catch (thrown) {
      if (isOwnProcess(thrown)) return { type: 'displaced' }
      if (isOwnIdentityError(thrown))
        return { type: peer === this.#deps.self ? 'connected' : 'displaced' }
      return isLate ? { type: 'unknown' } : probeResultFromError(thrown, answered)
    } finally {
      cancel()
    }
  }

  isProbing(peer: NodeId): boolean {
    return this.#activeProbes.has(peer)
  }

  /** Called when TCP is connected and the handshake starts. */
  handleTcpConnected(address: Multiaddr): void {
    this.#responseCallbacks.get(address.toString())?.()
  }

  handleKeyRefused(address: Multiaddr, evidence: string): void {
    if (this.#responseCallbacks.has(`${address}`)) this.#keyRefusals.set(`${address}`, evidence)
  }

  /**
   * Records which peer answered at `address`. Called as soon as the handshake reveals the peer's id, even if the
   * connection is refused afterwards.
   */
  recordPeerAt(address: Multiaddr, peer: PeerId): void {
    this.#peerByAddress.set(address.toString(), peer.toString() as NodeId)
  }

  async #dial(addresses: readonly Multiaddr[], onTcpConnected: () => void): Promise<DialOutcome> {
    let isReached = false
    try {
      const peer = await this.#connectWithAnyKey(addresses, () => {
        if (!isReached) onTcpConnected()
        isReached = true
      })
      const fault = await this.#deps.awaitMembershipProof(peer)
      return fault === undefined
        ? { type: 'connected', peer }
        : { type: 'failed', code: 'handshake-failed', reason: fault }
    } catch (thrown) {
      return isOwnIdentityError(thrown) || isOwnProcess(thrown)
        ? { type: 'self' }
        : toDialFailure(thrown, isReached)
    }
  }

  /**
   * Connects to one of the addresses and returns the peer's id. Tries each cluster key, so that peers do not appear
   * dead during a key rotation.
   */
  async #connectWithAnyKey(
    addresses: readonly Multiaddr[],
    onResponse: () => void,
    options: ConnectOptions = {},
  ): Promise<NodeId> {
    for (let attempts = 1; ; attempts += 1) {
      try {
        return await this.#connectOnce(addresses, onResponse, options)
      } catch (thrown) {
        if (!(thrown instanceof KeyRefusedError) || attempts >= this.#deps.keyCount()) throw thrown
      }
    }
  }

  /** Makes one connection attempt. Calls `onResponse` when the remote end responds, possibly more than once. */
  async #connectOnce(
    addresses: readonly Multiaddr[],
    onResponse: () => void,
    { connects, ...options }: ConnectOptions,
  ): Promise<NodeId> {
    const keys = addresses.map(String)
    this.#forget(keys)
    for (const key of keys) this.#responseCallbacks.set(key, onResponse)
    try {
      const connection = await this.#deps.dial(addresses, {
        ...options,
        onProgress: ({ type }) => {
          if (type === 'tcp:open-connection') connects?.()
          if (type === 'upgrader:encrypt-outbound-connection') onResponse()
        },
      })
      return connection.remotePeer.toString() as NodeId
    } catch (thrown) {
      const found = keys.map((key) => this.#peerByAddress.get(key)).find((id) => id !== undefined)
      // If we are already connected to the peer, our own connection gater makes the dial fail. Count that as success,
      // because the dial did reach the peer.
      const isDenied = !isOwnIdentityError(thrown) && hasName(thrown, 'ConnectionInterceptedError')
      if (found && isDenied) return found
      const evidence = keys.map((key) => this.#keyRefusals.get(key)).find(Boolean)
      throw evidence ? new KeyRefusedError(evidence) : thrown
    } finally {
      this.#forget(keys)
    }
  }

  #forget(keys: readonly string[]): void {
    for (const key of keys) {
      this.#peerByAddress.delete(key)
      this.#responseCallbacks.delete(key)
      this.#keyRefusals.delete(key)
    }
  }
}

class KeyRefusedError extends Error {}

function toDialFailure(thrown: unknown, reached: boolean): DialFailure {
  const error = firstCauseOf(thrown)
  const verdict = parseRefusalReason(messageOf(error))
  if (verdict !== undefined) return { type: 'failed', code: 'not-admitted', reason: verdict }
  if (!reached)
    return { type: 'failed', code: 'seed-unreachable', reason: unreachableReason(error) }
  const failed = { type: 'failed', code: 'handshake-failed' } as const
  if (error instanceof KeyRefusedError)
    return { ...failed, reason: error.message, keysDiffer: true }
  const isLate = isTimeout(error) || isEncryptionHandshakeTimeout(error)
  const how = isLate ? 'timed out' : `failed (${messageOf(error)})`
  return { ...failed, reason: `the host answers, but the handshake ${how}` }
}

/**
 * Probe results from best to worst. The best result among a peer's addresses wins, because one answer proves that the
 * peer is alive.
 */
const probeResultRanking = [
  'connected',
  'displaced',
  'hung',
  'refused',
  'unknown',
  'silent',
] as const

function probeResultFromError(thrown: unknown, answered: boolean): PeerProbeResult {
  if (parseRefusalReason(messageOf(firstCauseOf(thrown))) !== undefined) return { type: 'unknown' }
  if (hasCode(thrown, 'ECONNREFUSED')) return { type: 'refused' }
  if (answered) return { type: 'hung' }
  const isSilent =
    isTimeout(firstCauseOf(thrown)) ||
    ['EHOSTUNREACH', 'ENETUNREACH', 'EHOSTDOWN'].some((code) => hasCode(thrown, code))
  return { type: isSilent ? 'silent' : 'unknown' }
}

function unreachableReason(error: unknown): string {
  switch (errorCodeOf(error)) {
    case 'ECONNREFUSED':
      return 'connection refused: no agent listens there'
    case 'EHOSTUNREACH':
    case 'ENETUNREACH':
      return 'no route to the host'
    default:
      return isTimeout(error) ? 'no answer' : messageOf(error)
  }
}

/** Returns the individual errors of a failed dial. Dialling several addresses fails with an AggregateError. */
const causesOf = (thrown: unknown): unknown[] =>
  thrown instanceof AggregateError && thrown.errors.length > 0
    ? thrown.errors.flatMap(causesOf)
    : [thrown]

const firstCauseOf = (thrown: unknown): unknown => causesOf(thrown)[0]

const isOwnProcess = (thrown: unknown): boolean =>
  messageOf(firstCauseOf(thrown)).includes(selfConnectionErrorMessage)

/** True if the peer has this node's identity. */
const isOwnIdentityError = (thrown: unknown): boolean => hasName(thrown, 'InvalidPeerIdError')

const hasName = (thrown: unknown, name: string): boolean =>
  causesOf(thrown).some((cause) => cause instanceof Error && cause.name === name)

const hasCode = (thrown: unknown, code: string): boolean =>
  causesOf(thrown).some((cause) => errorCodeOf(cause) === code)

const isTimeout = (error: unknown): boolean =>
  hasName(error, 'TimeoutError') ||
  hasName(error, 'AbortError') ||
  errorCodeOf(error) === 'ETIMEDOUT'

const messageOf = (error: unknown): string => errorMessageOf(error).slice(0, 200)
