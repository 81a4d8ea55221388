/**
 * Queries the health of every node.
 *
 * The query is flooded over the existing connections, so it reaches nodes behind NAT and needs no handshake. Signed
 * reports travel back along the same paths. Nothing is published or stored, so even a cluster-wide fault causes no
 * traffic until somebody asks.
 */

import type {
  HealthReport,
  HealthReportCodec,
  NodeHealth,
  ReasonForMissingHealthReport,
} from '../health.ts'
import type { LivenessTracker } from '../liveness/liveness.ts'
import type { ConnectedPeers } from '../records/peers.ts'
import { isLegacyAgentVersion, type NodeId, type NodeRecord } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import { TokenBucket } from '../step/bucket.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { type HealthMessage, syncLimits } from '../sync-message.ts'

/**
 * How long to wait for the nodes' health reports. It grows with the cluster's size, because each report's signature
 * must be checked.
 */
const reportTimeout = { baseMs: 2_000, perNodeMs: 1 }
/**
 * The minimum interval between this node's cluster-wide health queries. Commands that arrive during the interval all
 * get the result of the next query.
 */
const queryIntervalMsMin = 500
/** Health reports are collected for this long before they are forwarded, so that one message carries many. */
const reportBatchMs = 5
/** Rate limit on incoming health queries, shared by all other nodes. */
const queryRateLimit = { burst: 32, perMinute: 240 }
/** How long a query id is remembered. Late duplicates must be recognized, or they would circulate forever. */
const queryIdRetentionMs = 60_000

export interface ClusterHealthCollectorDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly liveness: LivenessTracker
  ownHealth(codec: HealthReportCodec): Omit<HealthReport, 'node' | 'query'>
}

/** This node's state for one cluster-wide request for health reports. */
interface HealthQuery {
  readonly startedAt: Millis
  /**
   * The peer from which the query arrived, and to which health reports are sent back. Undefined if this node started
   * the query.
   */
  readonly upstream: NodeId | undefined
  /** How many health reports each peer has sent in reply to this query. */
  readonly reportCountByPeer: Map<NodeId, number>
  unsentReports: Uint8Array[]
}

interface OwnQuery {
  readonly id: string
  readonly commandIds: readonly number[]
  readonly reports: Map<NodeId, HealthReport>
  readonly awaited: Set<NodeId>
}

export class ClusterHealthCollector {
  readonly #context: AgentContext
  readonly #deps: ClusterHealthCollectorDeps
  readonly #queryRateLimiter = new TokenBucket(queryRateLimit)
  readonly #queries = new Map<string, HealthQuery>()
  readonly #startTimer: Timer
  readonly #endTimer: Timer
  readonly #batchTimer: Timer
  #ownQuery: OwnQuery | undefined
  /**
   * The ids of the operator commands that are waiting for a cluster health report. The next query to the cluster
   * answers them all.
   */
  #waitingCommandIds: number[] = []
  #startedAt: Millis = Number.NEGATIVE_INFINITY

  constructor(context: AgentContext, deps: ClusterHealthCollectorDeps) {
    this.#context = context
    this.#deps = deps
    this.#startTimer = context.createTimer('survey', () => this.#startQuery())
    this.#endTimer = context.createTimer('survey-end', () => this.#finishQuery())
    this.#batchTimer = context.createTimer('survey-batch', () => this.#sendReports())
  }

  /**
   * Requests a health report from every node. Replies to the command once all nodes that can answer have done so, or at
   * the timeout.
   */
  requestReports(commandId: number): void {
    this.#waitingCommandIds.push(commandId)
    this.#schedule()
  }

  handle(peer: NodeId, message: HealthMessage): void {
    if (message.type === 'survey') this.#handleQuery(peer, message.query)
    else this.#receiveReports(peer, message)
  }

  get #timeoutMs(): Millis {
    return reportTimeout.baseMs + reportTimeout.perNodeMs * this.#deps.records.size
  }

  #schedule(): void {
    if (this.#ownQuery || this.#waitingCommandIds.length === 0) return
    this.#startTimer.dueBy(Math.max(this.#context.now, this.#startedAt + queryIntervalMsMin))
  }

  #startQuery(): void {
    const { records, peers } = this.#deps
    const { config, now, rng, wallMs } = this.#context
    // The id must be unique, so that an old report cannot be replayed as the answer to a new query.
    const id = `${Math.round(wallMs).toString(36)}-${Math.floor(rng() * 2 ** 52).toString(36)}`
    const others = peers.size > 0 ? records.records() : []
    const awaited = others
      .filter(
        (record) => record.origin !== config.self && this.#whyNoReport(record) === 'no-answer',
      )
      .map(({ origin }) => origin)
    this.#ownQuery = {
      id,
      commandIds: this.#waitingCommandIds,
      reports: new Map([[config.self, this.#ownReport(id)]]),
      awaited: new Set(awaited),
    }
    this.#waitingCommandIds = []
    this.#startedAt = now
    if (awaited.length === 0) return this.#finishQuery()
    this.#flood(id, undefined)
    this.#endTimer.dueIn(this.#timeoutMs)
  }

  #finishQuery(): void {
    if (!this.#ownQuery) return
    const { commandIds, reports } = this.#ownQuery
    const { self, name, software } = this.#context.config
    const others = this.#deps.records.records().filter(({ origin }) => origin !== self)
    const health: NodeHealth[] = [
      { node: self, name, software, report: reports.get(self) ?? 'no-answer' },
      ...others.map((record) => ({
        node: record.origin,
        name: record.name,
        software: record.software,
        report: reports.get(record.origin) ?? this.#whyNoReport(record),
      })),
    ]
    const result = { ok: true, message: 'asked all nodes', health } as const
    for (const id of commandIds) this.#context.emit({ type: 'reply', id, result })
    this.#ownQuery = undefined
    this.#endTimer.dueAt(Number.POSITIVE_INFINITY)
    this.#schedule()
  }

  #whyNoReport({ origin, software }: NodeRecord): ReasonForMissingHealthReport {
    const state = this.#deps.liveness.stateOf(origin)
    if (state !== 'alive' && state !== 'suspect') return state
    return isLegacyAgentVersion(software) ? 'too-old' : 'no-answer'
  }

  #flood(id: string, upstream: NodeId | undefined): HealthQuery {
    const { now } = this.#context
    for (const [old, { startedAt }] of this.#queries)
      if (now - startedAt > queryIdRetentionMs) this.#queries.delete(old)
    const query: HealthQuery = {
      startedAt: now,
      upstream,
      reportCountByPeer: new Map(),
      unsentReports: [],
    }
    this.#queries.set(id, query)
    for (const peer of this.#deps.peers.ids())
      if (peer !== upstream) this.#context.send(peer, { type: 'survey', query: id })
    return query
  }

  #handleQuery(peer: NodeId, id: string): void {
    const { config, now } = this.#context
    if (this.#queries.has(id) || !this.#queryRateLimiter.tryTake(1, now)) return
    const query = this.#flood(id, peer)
    query.unsentReports.push(config.healthCodec.sign(this.#ownReport(id)))
    this.#batchTimer.dueIn(reportBatchMs)
  }

  #ownReport(query: string): HealthReport {
    const { self: node, healthCodec } = this.#context.config
    return { ...this.#deps.ownHealth(healthCodec), node, query }
  }

  #receiveReports(
    peer: NodeId,
    { query: id, reports }: Extract<HealthMessage, { type: 'health' }>,
  ): void {
    const query = this.#queries.get(id)
    if (!query || this.#context.now - query.startedAt > this.#timeoutMs) return
    const count = (query.reportCountByPeer.get(peer) ?? 0) + reports.length
    query.reportCountByPeer.set(peer, count)
    // Ignore a peer that forwards far more reports than there are nodes. Twice the known cluster size is allowed,
    // because this node may not know all nodes yet.
    if (count > 2 * this.#deps.records.size) return
    if (query.upstream) {
      query.unsentReports.push(...reports)
      return this.#batchTimer.dueIn(reportBatchMs)
    }
    if (this.#ownQuery?.id !== id) return
    for (const envelope of reports) {
      const report = this.#context.config.healthCodec.verify(envelope)
      if (report?.query !== id || this.#ownQuery.reports.has(report.node)) continue
      this.#ownQuery.reports.set(report.node, report)
      this.#ownQuery.awaited.delete(report.node)
    }
    if (this.#ownQuery.awaited.size === 0) this.#finishQuery()
  }

  #sendReports(): void {
    for (const [id, query] of this.#queries) {
      const { upstream, unsentReports } = query
      query.unsentReports = []
      while (upstream && unsentReports.length > 0) {
        const reports = unsentReports.splice(0, syncLimits.healthReports)
        this.#context.send(upstream, { type: 'health', query: id, reports })
      }
    }
  }
}
