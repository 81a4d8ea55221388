/**
 * Queries the health of every node.
 *
 * The query is flooded over the existing connections, so it reaches nodes behind NAT and needs no handshake. Signed
 * reports travel back along the same paths. Nothing is published or stored, so even a cluster-wide fault causes no
 * traffic until somebody asks.
 */

import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { NodeId, NodeRecord } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { type CommandResult, refusalResult } from '../vocabulary/effect.ts'
import type {
  HealthReport,
  HealthReportCodec,
  NodeHealth,
  ReasonForMissingHealthReport,
} from '../vocabulary/health.ts'
import { type HealthMessage, syncLimits } from '../vocabulary/sync-message.ts'
import { queryRateLimit, SurveyBudget } from './survey-budget.ts'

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
/** While other nodes ask too, a query starts at random within this time. Monitoring systems ask all hosts at once. */
const startJitterMs = 500
/** If the cluster's budget has no room for a query, the reports of this node's last one serve for this long. */
const reuseReportsMs = 30_000
/** How long a command waits for room in the budget. */
const budgetWaitMs = 10_000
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

interface WaitingCommand {
  readonly id: number
  readonly since: Millis
}

interface OwnQuery {
  readonly id: string
  readonly startedAt: Millis
  readonly commands: readonly WaitingCommand[]
  readonly reports: Map<NodeId, HealthReport>
  readonly awaited: Set<NodeId>
}

export class ClusterHealthCollector {
  readonly #context: AgentContext
  readonly #deps: ClusterHealthCollectorDeps
  readonly #budget = new SurveyBudget()
  readonly #queries = new Map<string, HealthQuery>()
  readonly #startTimer: Timer
  readonly #endTimer: Timer
  readonly #batchTimer: Timer
  #ownQuery: OwnQuery | undefined
  #lastQuery: OwnQuery | undefined
  /** The operator commands that are waiting for a cluster health report. The next query answers them all. */
  #waitingCommands: WaitingCommand[] = []
  #startedAt: Millis = Number.NEGATIVE_INFINITY

  constructor(context: AgentContext, deps: ClusterHealthCollectorDeps) {
    this.#context = context
    this.#deps = deps
    this.#startTimer = context.createTimer('survey', () => this.#startOrReuseQuery())
    this.#endTimer = context.createTimer('survey-end', () => this.#finishQuery())
    this.#batchTimer = context.createTimer('survey-batch', () => this.#sendReports())
  }

  /**
   * Requests a health report from every node. Replies to the command once all nodes that can answer have done so, or at
   * the timeout.
   */
  requestReports(commandId: number): void {
    this.#waitingCommands.push({ id: commandId, since: this.#context.now })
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
    const { now, rng } = this.#context
    if (this.#ownQuery || this.#startTimer.isSet || this.#waitingCommands.length === 0) return
    const jitterMs = this.#budget.isContended(now) ? startJitterMs * rng() : 0
    this.#startTimer.dueAt(Math.max(now + jitterMs, this.#startedAt + queryIntervalMsMin))
  }

  #startOrReuseQuery(): void {
    const { now, rng } = this.#context
    const recent = this.#reusableQuery
    const { late = [], waiting = [] } = Object.groupBy(this.#waitingCommands, ({ since }) =>
      now - since >= budgetWaitMs ? 'late' : 'waiting',
    )
    if (late.length === 0 && this.#budget.tryStart(recent ? 'spare' : 'urgent', now))
      return this.#startQuery()
    if (recent) {
      const result = { ...this.#toResult(recent), ageMs: Math.round(now - recent.startedAt) }
      return this.#reply(this.#waitingCommands.splice(0), result)
    }
    this.#reply(late, overLimitRefusal)
    this.#waitingCommands = waiting
    if (waiting.length > 0) this.#startTimer.dueIn(startJitterMs * (1 + rng()))
  }

  /** This node's last query, if it is recent and the same nodes would answer it now. */
  get #reusableQuery(): OwnQuery | undefined {
    const last = this.#lastQuery
    if (!last || this.#context.now - last.startedAt >= reuseReportsMs) return undefined
    const nodes = this.#nodesThatCanAnswer
    const isSame =
      nodes.length === last.reports.size + last.awaited.size &&
      nodes.every((node) => last.reports.has(node) || last.awaited.has(node))
    return isSame ? last : undefined
  }

  get #nodesThatCanAnswer(): NodeId[] {
    const { records, peers } = this.#deps
    const { self } = this.#context.config
    return (peers.size > 0 ? records.records() : [])
      .filter((record) => record.origin !== self && this.#whyNoReport(record) === 'no-answer')
      .map(({ origin }) => origin)
  }

  #reply(commands: readonly WaitingCommand[], result: CommandResult): void {
    for (const { id } of commands) this.#context.emit({ type: 'reply', id, result })
  }

  #startQuery(): void {
    const { now, rng, wallMs } = this.#context
    // The id must be unique, so that an old report cannot be replayed as the answer to a new query.
    const id = `${Math.round(wallMs).toString(36)}-${Math.floor(rng() * 2 ** 52).toString(36)}`
    const awaited = this.#nodesThatCanAnswer
    this.#ownQuery = {
      id,
      startedAt: now,
      commands: this.#waitingCommands.splice(0),
      reports: new Map(),
      awaited: new Set(awaited),
    }
    this.#startedAt = now
    if (awaited.length === 0) return this.#finishQuery()
    this.#flood(id, undefined)
    this.#endTimer.dueIn(this.#timeoutMs)
  }

  #finishQuery(): void {
    const query = this.#ownQuery
    if (!query) return
    this.#ownQuery = undefined
    this.#endTimer.dueAt(Number.POSITIVE_INFINITY)
    // The missing nodes may have ignored the query, so their silence says nothing about their health.
    if (query.awaited.size > 0 && this.#budget.wasExceededSince(query.startedAt - startJitterMs))
      this.#waitingCommands.unshift(...query.commands)
    else {
      this.#lastQuery = query
      this.#reply(query.commands, this.#toResult(query))
    }
    this.#schedule()
  }

  #toResult({ id, reports }: OwnQuery): CommandResult & { readonly ok: true } {
    const { self, name, software } = this.#context.config
    const others = this.#deps.records.records().filter(({ origin }) => origin !== self)
    const health: NodeHealth[] = [
      { node: self, name, software, report: this.#ownReport(id) },
      ...others.map((record) => ({
        node: record.origin,
        name: record.name,
        software: record.software,
        report: reports.get(record.origin) ?? this.#whyNoReport(record),
      })),
    ]
    return { ok: true, message: 'asked all nodes', health }
  }

  #whyNoReport({ origin }: NodeRecord): ReasonForMissingHealthReport {
    const state = this.#deps.liveness.stateOf(origin)
    return state === 'alive' || state === 'suspect' ? 'no-answer' : state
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
    if (this.#queries.has(id) || !this.#budget.tryAnswer(now)) return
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

const overLimitRefusal = refusalResult(
  'busy',
  `the cluster answers at most ${queryRateLimit.perMinute} surveys a minute, and other hosts use them up: let your monitoring run starling status --cluster on one host only, or starling status on each`,
)
