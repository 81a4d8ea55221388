/**
 * Dials connected peers back and sends them the result, so that they learn whether they accept inbound connections.
 * Comparing addresses is not enough, because a NAT may forward the port.
 */

import { type Address, address, includesAddress, isPrivate } from '../../ip/address.ts'
import type { ConnectedPeers } from '../../records/connected-peers.ts'
import type { OwnRecord } from '../../records/own-record.ts'
import { agentMultiaddrsOf, type NodeId, type NodeRecord } from '../../records/record.ts'
import type { RecordMap } from '../../records/record-map.ts'
import type { AgentContext } from '../../step/agent-context.ts'
import { type Backoff, backoffMs } from '../../step/backoff.ts'
import type { Millis } from '../../step/rng.ts'
import type { Timer } from '../../step/timer.ts'
import type { AgentEvent } from '../../vocabulary/event.ts'
import { tunnelEndpointsOf } from '../candidates.ts'

export interface DialBackProberDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly own: OwnRecord
  isOnConnectedNetwork(address: Address): boolean
}

/**
 * The delay before the first few retries of a dial-back, the test dial that tells a peer whether it is behind NAT. A
 * new peer behind NAT must find out within 5 s, before other nodes fail to dial it and conclude that it is down.
 */
const quickRetryMs = 1_000
const quickRetriesMax = 4
/** Backoff after a failed dial-back (a test dial that checks whether a connected peer accepts inbound connections). */
const backoffAfterFailure: Backoff = { minMs: 15_000, maxMs: 300_000 }
/**
 * Backoff for repeating a successful dial-back, the test dial that tells a peer whether it is behind NAT. The backoff
 * applies while the peer still reports being behind NAT, because the peer may have missed our result. Any other
 * reachable peer is retested every `maxMs`.
 */
const backoffAfterSuccess: Backoff = { minMs: 15_000, maxMs: 1_800_000 }
/**
 * Minimum interval between repeated test dials. All peers share this limit, so that more peers do not mean more dials.
 */
const redialIntervalMsMin = 2_000

/**
 * The results of our test dials to one peer since it last connected. These dials check whether the peer accepts
 * inbound connections.
 */
interface DialBackResults {
  /** When the last dial finished. Infinity while a dial is in progress. */
  finishedAt: Millis
  /** The number of consecutive failed dials. */
  consecutiveFailures: number
  successes: number
}

export class DialBackProber {
  readonly #context: AgentContext
  readonly #deps: DialBackProberDeps
  readonly #timer: Timer
  readonly #dials = new Map<NodeId, DialBackResults>()
  #mayRepeatAt: Millis = 0

  constructor(context: AgentContext, deps: DialBackProberDeps) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('dial-back', () => this.#redialDuePeers())
  }

  /**
   * Starts dialling the peer to test whether it accepts incoming connections. Does so only if NAT or a firewall may be
   * in the way. Called when the peer connects, and when its record changes.
   */
  dialBackIfNeeded(peer: NodeId): void {
    const record = this.#deps.records.record(peer)
    if (!record || this.#dials.has(peer) || !this.#mayBeUnreachable(record)) return
    const dials = { finishedAt: 0, consecutiveFailures: 0, successes: 0 }
    this.#dials.set(peer, dials)
    this.#dial(record, dials)
  }

  forget(peer: NodeId): void {
    this.#dials.delete(peer)
  }

  handleDialResult({
    peer,
    addresses,
    answer,
  }: Extract<AgentEvent, { type: 'dialled-back' }>): void {
    const dials = this.#dials.get(peer)
    const from = this.#deps.peers.ipOf(peer)
    if (!dials || !from) return
    const isReached = answer.type === 'connected'
    dials.consecutiveFailures = isReached ? 0 : dials.consecutiveFailures + 1
    if (isReached) dials.successes += 1
    dials.finishedAt = this.#context.now
    this.#timer.dueBy(this.#nextDialTime(peer, dials).at)
    if (answer.type === 'unknown' || answer.type === 'hung') return
    // Ignore a single failed dial to a peer that we have reached before. One failure is not enough to conclude that
    // the peer is behind NAT.
    if (dials.successes > 0 && dials.consecutiveFailures === 1) return
    const outside = isReached ? undefined : externalAddressOf(from)
    this.#context.send(peer, { type: 'nat', dialled: addresses[0] ?? '', outside })
  }

  /** Redials the peers whose next reachability test is due, starting with the most overdue. */
  #redialDuePeers(): void {
    const { now } = this.#context
    const queue = [...this.#dials].map(([peer, dials]) => ({
      peer,
      dials,
      ...this.#nextDialTime(peer, dials),
    }))
    for (const { peer, dials, at, isQuickRetry } of queue.sort((a, b) => (a.at < b.at ? -1 : 1))) {
      const record = this.#deps.records.record(peer)
      const dueAt = isQuickRetry ? at : Math.max(at, this.#mayRepeatAt)
      if (dueAt > now) this.#timer.dueBy(dueAt)
      else if (!record || (dials.consecutiveFailures === 0 && !this.#mayBeUnreachable(record)))
        this.#dials.delete(peer)
      else {
        if (!isQuickRetry) this.#mayRepeatAt = now + redialIntervalMsMin
        this.#dial(record, dials)
      }
    }
  }

  /**
   * Returns when we should next dial the peer, to test whether it accepts inbound connections. The first few failures
   * get a quick retry that bypasses the rate limit, unless the peer already knows that it is behind NAT.
   */
  #nextDialTime(
    peer: NodeId,
    { finishedAt, consecutiveFailures, successes }: DialBackResults,
  ): { at: Millis; isQuickRetry: boolean } {
    const isHidden = !!this.#deps.records.record(peer)?.nat
    const isQuickRetry =
      consecutiveFailures > 0 && consecutiveFailures < quickRetriesMax && !isHidden
    const passedMs = isHidden
      ? backoffMs(backoffAfterSuccess, successes)
      : backoffAfterSuccess.maxMs
    const failedMs = isQuickRetry
      ? quickRetryMs
      : backoffMs(backoffAfterFailure, Math.max(1, consecutiveFailures - quickRetriesMax + 1))
    return { at: finishedAt + (consecutiveFailures === 0 ? passedMs : failedMs), isQuickRetry }
  }

  #dial(record: NodeRecord, dials: DialBackResults): void {
    dials.finishedAt = Number.POSITIVE_INFINITY
    this.#context.emit({
      type: 'dial-back',
      peer: record.origin,
      addresses: agentMultiaddrsOf(record),
    })
  }

  #mayBeUnreachable(record: NodeRecord): boolean {
    const { peers, own, isOnConnectedNetwork } = this.#deps
    const from = peers.ipOf(record.origin)
    if (!from || !record.paths || record.paths.publicAddresses.length > 0) return false
    // A peer with a public IPv6 address outside our LAN may be unreachable even without NAT, because home routers
    // block inbound connections. Dial the peer back to find out.
    const mayCrossFirewall = from.family === 6 && !isPrivate(from) && !isOnConnectedNetwork(from)
    return (
      mayCrossFirewall ||
      !includesAddress(tunnelEndpointsOf(record), from) ||
      (!!record.nat && !own.nat)
    )
  }
}

const externalAddressOf = (from: Address): Address =>
  from.family === 4 ? from : address(6, (from.value >> 64n) << 64n)
