/** Tells the operator when other nodes join, claim a subnet, leave or appear misconfigured. */

import type { Address } from '../ip/address.ts'
import { formatPool, type Pool } from '../ip/pool.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import {
  type NodeId,
  type NodeRecord,
  recordUnlessTombstone,
  type Tombstone,
} from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { earliestValidTimestampMs } from './prefix-ownership.ts'
import { excludedFractionOfPool } from './subnets.ts'

/**
 * How long a duplicate node id stays reported after the duplicate was last seen. The report can safely expire: two
 * agents with the same id detect each other, and the one that started later stops within seconds.
 */
const duplicateReportTtlMs = 60_000

export class MembershipReporter {
  readonly #context: AgentContext
  readonly #records: RecordMap
  readonly #peers: ConnectedPeers
  readonly #duplicateExpiryTimer: Timer
  /** Node ids that are in use by two agents at once, with the hosts' addresses and the time of the last sighting. */
  readonly #duplicates = new Map<
    NodeId,
    { readonly addresses: readonly Address[]; readonly lastSeenAt: Millis }
  >()

  constructor(context: AgentContext, records: RecordMap, peers: ConnectedPeers) {
    this.#context = context
    this.#records = records
    this.#peers = peers
    this.#duplicateExpiryTimer = context.createTimer('twice', () => this.#forgetDuplicates())
  }

  handleRecordChange({ node, before, after }: RecordChange): void {
    const was = recordUnlessTombstone(before)
    const is = recordUnlessTombstone(after)
    if (is) this.#noteChanges(is, was)
    else if (was && after?.body.kind === 'tombstone') this.#noteDeparture(was, after.body)
    this.#reportNodeProblems(node)
  }

  /** Handles two different records with the same node id and version, which show that two agents share one identity. */
  handleDuplicate({ origin, nextHops }: NodeRecord, other: NodeRecord): void {
    this.#duplicates.set(origin, {
      addresses: [...nextHops, ...other.nextHops],
      lastSeenAt: this.#context.now,
    })
    this.#duplicateExpiryTimer.dueIn(duplicateReportTtlMs)
    this.#reportNodeProblems(origin)
  }

  /** Clears the duplicate-identity reports that have not recurred recently. */
  #forgetDuplicates(): void {
    for (const [node, { lastSeenAt }] of this.#duplicates) {
      if (this.#context.now < lastSeenAt + duplicateReportTtlMs)
        this.#duplicateExpiryTimer.dueBy(lastSeenAt + duplicateReportTtlMs)
      else this.#duplicates.delete(node)
      this.#reportNodeProblems(node)
    }
  }

  #noteChanges({ origin: node, name, claims }: NodeRecord, before: NodeRecord | undefined): void {
    if (!before) this.#context.note({ code: 'node-joined', node, name })
    for (const { prefix, state } of claims) {
      if (state !== 'confirmed' || hadConfirmed(before, prefix.text)) continue
      this.#context.note({ code: 'node-claimed', node, name, prefix: prefix.text })
    }
  }

  #noteDeparture({ origin: node, name }: NodeRecord, { reason, author }: Tombstone): void {
    if (reason === 'left') this.#context.note({ code: 'node-left', node, name })
    else this.#context.note({ code: 'node-evicted', node, name, author })
  }

  #reportNodeProblems(node: NodeId): void {
    const record = this.#records.record(node)
    if (!record) return this.#context.reportProblems(`node/${node}`)
    const { name, nextHops, exclusions, copies = [] } = record
    const { pools } = this.#context.config
    const theirs = formatPools(record.pools)
    const ours = formatPools(pools)
    const fullyExcludedPool =
      exclusions.length > 0 && pools.find((pool) => excludedFractionOfPool(exclusions, pool) >= 1)
    const via = this.#peers.addressOf(node)
    const hops =
      copies.length > 0 ? [...nextHops, ...copies] : this.#duplicates.get(node)?.addresses
    this.#context.reportProblems(
      `node/${node}`,
      hops && { code: 'node-twice', node, name, at: formatList(hops.map(({ text }) => text)) },
      theirs !== ours && { code: 'pool-mismatch', node, name, theirs, ours },
      fullyExcludedPool && {
        code: 'exclusions-ignored',
        node,
        name,
        pool: formatPool(fullyExcludedPool),
        via,
      },
      record.bootedAtMs < earliestValidTimestampMs && { code: 'clock-unset', node, name },
    )
  }
}

const formatList = (texts: readonly string[]): string => [...new Set(texts)].sort().join(' and ')
const formatPools = (pools: readonly Pool[]): string => formatList(pools.map(formatPool))

const hadConfirmed = (record: NodeRecord | undefined, text: string): boolean =>
  record?.claims.some(({ prefix, state }) => state === 'confirmed' && prefix.text === text) ?? false
