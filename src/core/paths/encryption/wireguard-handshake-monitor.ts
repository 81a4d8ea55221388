/**
 * Checks whether an encrypted path to another host works when probes cannot be used. It relies on WireGuard's count of
 * the bytes received from each peer.
 */

import type { WireguardPeerRxBytes } from '../../kernel/resources.ts'
import type { AgentContext } from '../../step/agent-context.ts'
import type { Millis } from '../../step/rng.ts'
import type { PathTable } from '../path-table.ts'
import type { PathToPeer } from '../path-to-peer.ts'
import { isEvidenceOfTwoWayTraffic } from './wireguard-peer-planner.ts'

/**
 * How long to wait for a new peer's first answer. This allows for two retries, since WireGuard repeats a handshake
 * every 5 s.
 */
const firstAnswerTimeoutMs = 12_000
/**
 * How long a working peer may stay silent. An idle peer may send nothing but a handshake every 205 s: the session lasts
 * 180 s, and the next keepalive follows within 25 s.
 */
const silenceTimeoutMs = 240_000

interface PeerHandshakeState {
  readonly bytes: number
  readonly state: 'new' | 'answers' | 'silent'
  /**
   * Depending on `state`: when the peer was first seen (`new`), last answered (`answers`) or last failed (`silent`).
   */
  readonly at: Millis
}

export class WireguardHandshakeMonitor {
  readonly #context: AgentContext
  readonly #paths: PathTable
  #peerStates = new Map<string, PeerHandshakeState>()

  constructor(context: AgentContext, paths: PathTable) {
    this.#context = context
    this.#paths = paths
  }

  /** True once every new WireGuard peer has either answered its first handshake or timed out. */
  get isSettled(): boolean {
    return [...this.#peerStates.values()].every(({ state }) => state !== 'new')
  }

  /**
   * How long to wait before rereading WireGuard's counters, to see whether new or unresponsive peers have answered.
   * Undefined if all peers answer.
   */
  get nextCounterReadInMs(): Millis | undefined {
    if (!this.isSettled) return 1_000
    return [...this.#peerStates.values()].some(({ state }) => state === 'silent')
      ? 5_000
      : undefined
  }

  /**
   * True if we check the path by watching WireGuard's received-byte counter, because the path cannot be probed. A
   * monitored path needs a WireGuard keepalive, so that handshakes advance the counter even when the path is idle.
   */
  isMonitored(path: PathToPeer): boolean {
    return path.current?.kind === 'wireguard' && !this.#paths.isTestable(path)
  }

  handleByteCounters(counters: readonly WireguardPeerRxBytes[]): void {
    const { now } = this.#context
    const received = new Map(counters.map(({ publicKey, bytes }) => [publicKey, bytes]))
    const before = this.#peerStates
    this.#peerStates = new Map()
    for (const path of [...this.#paths.encrypted]) {
      const key = path.record.wireguard?.publicKey ?? ''
      const bytes = this.isMonitored(path) ? received.get(key) : undefined
      const was = before.get(key)
      const is = bytes === undefined ? undefined : nextHandshakeState(was, bytes, now)
      if (is) this.#peerStates.set(key, is)
      const isSilent = is?.state === 'silent'
      const hasFailed = isSilent && is.at !== was?.at
      if (!hasFailed && path.lacksHandshake === isSilent) continue
      this.#paths.change(path, () => {
        path.lacksHandshake = isSilent
        path.failures += Number(hasFailed)
      })
    }
  }
}

function nextHandshakeState(
  was: PeerHandshakeState | undefined,
  bytes: number,
  now: Millis,
): PeerHandshakeState {
  // Compute the bytes received since the last reading. If the counter has decreased, the WireGuard peer was recreated
  // and counting restarted at 0.
  const arrived = was && bytes >= was.bytes ? bytes - was.bytes : bytes
  if (isEvidenceOfTwoWayTraffic(arrived)) return { bytes, state: 'answers', at: now }
  if (!was) return { bytes, state: 'new', at: now }
  const timeoutMs = was.state === 'answers' ? silenceTimeoutMs : firstAnswerTimeoutMs
  return now < was.at + timeoutMs ? { ...was, bytes } : { bytes, state: 'silent', at: now }
}
