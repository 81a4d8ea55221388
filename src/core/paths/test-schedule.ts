/** Decides which path to test next. In an idle cluster, the rate of tests does not depend on the cluster's size. */

import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { NodeId } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Millis } from '../step/rng.ts'
import type { PathTable } from './path-table.ts'
import type { PathToPeer } from './path-to-peer.ts'

/**
 * Why a path is tested. `sample`: a routine check. `retry`: the path is degraded. `news`: something has changed.
 * `traffic`: the path is in use. `unanswered`: neither the traffic nor the last test got a reply.
 */
export type PathTestReason = 'sample' | 'retry' | 'news' | 'traffic' | 'unanswered'

/**
 * `one-way` means that this host sends packets but receives none back. The path may be broken, or the application may
 * simply not reply.
 */
export type TrafficDirectionality = 'one-way' | 'both-ways'

/**
 * How often to test a path that carries traffic. A path is tested even if traffic flows both ways, because it may
 * still drop large packets.
 */
const activePathTestIntervalMs = { 'one-way': 7_000, 'both-ways': 19_000 }
/**
 * How long a path is watched closely after an unanswered test. During this time, one-way traffic on the path triggers
 * another test immediately.
 */
const watchAfterUnansweredMs = 12_000
const routineTestIntervalMs = 4_000
/**
 * The minimum interval between retests of the path to a connected peer. Without it, a burst of changes on other paths
 * would trigger a retest for each change.
 */
const retestIntervalMsMin = 1_500
const retryBackoff: Backoff = { minMs: 2_000, maxMs: 60_000 }
const failedPathBackoff: Backoff = { minMs: 2_000, maxMs: 15_000 }
/**
 * When the path to one host changes, the agent also retests its paths to other hosts that may be affected. At most
 * this many of those tests may open a new connection.
 */
const similarPathDialsMax = 4
/**
 * A change in the path to one host triggers retests of similar paths to other hosts. Changes within this interval of
 * each other count as one incident, and each similar path is retested only once per incident.
 */
const incidentWindowMs = 10_000

export class PathTestSchedule {
  readonly #context: AgentContext
  readonly #peers: ConnectedPeers
  readonly #paths: PathTable
  /** All testable paths with the time of their last test, oldest first. */
  readonly #testedAt = new Map<PathToPeer, Millis>()
  /** The paths that are broken, take a detour or have a reduced MTU, in the order in which they will be retested. */
  readonly #degradedPaths = new Set<PathToPeer>()
  /**
   * The nodes whose path was broken or degraded when they disappeared. If one of them returns, its path is tested
   * early.
   */
  readonly #previouslyDegradedNodes = new Set<NodeId>()
  readonly #queuedTests = new Map<PathToPeer, PathTestReason>()
  #nextRoutineTestAt: Millis = 0
  #routineTestCount = 0
  #retryAt: Millis = 0
  #retries = 0
  #incident = { from: 0, until: 0 }

  constructor(context: AgentContext, peers: ConnectedPeers, paths: PathTable) {
    this.#context = context
    this.#peers = peers
    this.#paths = paths
  }

  get dueAt(): Millis {
    if (this.#testedAt.size === 0) return Number.POSITIVE_INFINITY
    return this.#degradedPaths.size > 0
      ? Math.min(this.#nextRoutineTestAt, this.#retryAt)
      : this.#nextRoutineTestAt
  }

  /** Adds a path to the test schedule, or updates its entry after the path has changed. */
  trackPath(path: PathToPeer): void {
    if (!this.#testedAt.has(path)) this.#testedAt.set(path, Number.NEGATIVE_INFINITY)
    const isDegraded =
      path.isSilent || path.betterCandidates.length > 0 || path.measuredMtu !== undefined
    if (!isDegraded) this.#degradedPaths.delete(path)
    else if (!this.#degradedPaths.has(path)) {
      this.#degradedPaths.add(path)
      this.#retries = 0
      this.#retryAt = this.#context.now + retryBackoff.minMs
    }
  }

  /**
   * True if the path's MTU is unmeasured and may be too high. There are two grounds for suspicion:
   * - Some path, to any node, is currently degraded (failing, on a fallback, or with a reduced MTU).
   * - An earlier path to the same node was degraded.
   */
  mayOverestimateMtu({ node, measuredMtu }: PathToPeer): boolean {
    return (
      (this.#degradedPaths.size > 0 || this.#previouslyDegradedNodes.has(node)) &&
      measuredMtu === undefined
    )
  }

  delete(path: PathToPeer, isKnown: (node: NodeId) => boolean): void {
    if (this.#degradedPaths.has(path)) this.#previouslyDegradedNodes.add(path.node)
    for (const node of this.#previouslyDegradedNodes)
      if (!isKnown(node)) this.#previouslyDegradedNodes.delete(node)
    for (const all of [this.#testedAt, this.#degradedPaths, this.#queuedTests]) all.delete(path)
  }

  queueTest(path: PathToPeer, reason: PathTestReason): void {
    if (this.#testedAt.has(path) && this.#queuedTests.get(path) !== 'retry')
      this.#queuedTests.set(path, reason)
  }

  /**
   * Queues a test of a path that has carried traffic, if a test is due.
   *
   * An `unanswered` test, which follows a failed test, may dial the remote agent. A `traffic` test never dials, so
   * that a restarting agent is not dialled by all hosts at once.
   */
  handleTraffic(path: PathToPeer, flow: TrafficDirectionality): void {
    const testedAt = this.#testedAt.get(path)
    if (testedAt === undefined || path.isSilent || this.#queuedTests.has(path)) return
    const ageMs = this.#context.now - testedAt
    const isMissed = (path.answeredAt ?? Number.NEGATIVE_INFINITY) < testedAt
    if (flow === 'one-way' && isMissed && ageMs < watchAfterUnansweredMs)
      this.queueTest(path, 'unanswered')
    else if (ageMs >= activePathTestIntervalMs[flow]) this.queueTest(path, 'traffic')
  }

  /**
   * Picks other paths to test, because they may have the same problem as the path `to`. A path qualifies if it passes
   * `isAlike` and has no test queued. The result holds:
   * - every qualifying path to a connected peer, unless the path was just tested;
   * - a few qualifying paths to hosts with nearby IP addresses.
   */
  pickSimilarPaths(to: PathToPeer, isAlike: (path: PathToPeer) => boolean): PathToPeer[] {
    const { now } = this.#context
    const from = now < this.#incident.until ? this.#incident.from : now
    this.#incident = { from, until: now + incidentWindowMs }
    const ofPeers: PathToPeer[] = []
    const others: PathToPeer[] = []
    for (const [path, testedAt] of this.#testedAt) {
      if (path === to || this.#queuedTests.has(path) || !isAlike(path)) continue
      const isPeer = this.#peers.has(path.node)
      if (isPeer && (testedAt < from || now - testedAt >= retestIntervalMsMin)) ofPeers.push(path)
      else if (testedAt < from) others.push(path)
    }
    const distance = (path: PathToPeer) => numericHostAddress(path) ^ numericHostAddress(to)
    others.sort((a, b) => (distance(a) < distance(b) ? -1 : 1))
    return [...ofPeers, ...others.slice(0, similarPathDialsMax)]
  }

  /** Queues the periodic path tests that are due. */
  tick(): void {
    const { now, rng } = this.#context
    if (this.dueAt > now) return
    if (this.#nextRoutineTestAt <= now) {
      this.#nextRoutineTestAt = now + routineTestIntervalMs
      const node = this.#pickForRoutineTest()?.node
      for (const path of node ? this.#paths.toNode(node) : [])
        if (!this.#queuedTests.has(path)) this.queueTest(path, 'sample')
    }
    if (this.#degradedPaths.size === 0 || this.#retryAt > now) return
    // Prefer paths to connected peers, because testing them needs no new connection. Drop that preference on every
    // eighth retry, so that the other paths get a turn.
    const isCheap = ({ node }: PathToPeer) => this.#retries % 8 === 7 || this.#peers.has(node)
    // Retest one broken path (`isSilent`) and one merely degraded path. With separate queues, a broken path never
    // waits behind degraded paths.
    const queues = Map.groupBy(this.#degradedPaths, ({ isSilent }) => isSilent)
    for (const path of [...queues.values()].flatMap(
      (queue) => queue.find(isCheap) ?? queue[0] ?? [],
    )) {
      this.#degradedPaths.delete(path)
      this.#degradedPaths.add(path)
      this.queueTest(path, 'retry')
    }
    this.#retries += 1
    this.#retryAt =
      now + backoffMs(queues.has(true) ? failedPathBackoff : retryBackoff, this.#retries + 1, rng)
  }

  /** Dequeues the next path that is due for a test and passes `isFree`, and records it as tested now. */
  dequeueNext(
    isFree: (path: PathToPeer) => boolean,
  ): readonly [PathToPeer, PathTestReason] | undefined {
    for (const [path, reason] of this.#queuedTests) {
      if (!isFree(path)) continue
      this.#queuedTests.delete(path)
      this.#testedAt.delete(path)
      this.#testedAt.set(path, this.#context.now)
      return [path, reason]
    }
    return undefined
  }

  /**
   * Picks the least recently tested path that is not already queued. Every second call prefers a path to a connected
   * peer, because testing it needs no new connection.
   */
  #pickForRoutineTest(): PathToPeer | undefined {
    const oldest = this.#oldestUnqueuedPath()
    this.#routineTestCount += 1
    if (!oldest || this.#routineTestCount % 2 === 0 || this.#peers.has(oldest.node)) return oldest
    const ofPeers = this.#peers.ids().flatMap((peer) => this.#paths.toNode(peer))
    const at = (path: PathToPeer) => this.#testedAt.get(path) ?? 0
    const known = ofPeers.filter((path) => this.#testedAt.has(path) && !this.#queuedTests.has(path))
    return known.sort((a, b) => (at(a) < at(b) ? -1 : 1))[0] ?? oldest
  }

  #oldestUnqueuedPath(): PathToPeer | undefined {
    for (const path of this.#testedAt.keys()) if (!this.#queuedTests.has(path)) return path
    return undefined
  }
}

const numericHostAddress = ({ record }: PathToPeer): bigint => record.nextHops[0]?.value ?? 0n
