/** Counters for the messages sent and received. */

import type { GossipVerdict } from '../core/vocabulary/effect.ts'
import type { SyncMessage } from '../core/vocabulary/sync-message.ts'

/**
 * The kinds of sync messages. `beat` is a heartbeat with a digest, and `broken` is a message that could not be decoded.
 */
export type SyncMessageKind = SyncMessage['type'] | 'beat' | 'broken'

export interface TrafficCounters {
  /**
   * Gossiped entries (signed records and tombstones). `sent` counts those that this node publishes, once per recipient.
   * `received` counts only the first copy of each.
   */
  readonly gossip: { readonly sent: MessageAndByteCounts; readonly received: MessageAndByteCounts }
  readonly sync: {
    readonly sent: Record<SyncMessageKind, MessageAndByteCounts>
    readonly received: Record<SyncMessageKind, MessageAndByteCounts>
  }
  /** How many gossiped node records and tombstones were accepted, ignored and rejected. */
  readonly verdicts: Record<GossipVerdict, number>
}

/** Message and byte counts. Bytes cover the payload only, without encryption and framing. */
export interface MessageAndByteCounts {
  messages: number
  bytes: number
}

export function emptyTrafficCounters(): TrafficCounters {
  const zeroCounts = (): MessageAndByteCounts => ({ messages: 0, bytes: 0 })
  const zeroCountsByKind = (): Record<SyncMessageKind, MessageAndByteCounts> => ({
    probe: zeroCounts(),
    match: zeroCounts(),
    buckets: zeroCounts(),
    summary: zeroCounts(),
    delta: zeroCounts(),
    welcome: zeroCounts(),
    agreed: zeroCounts(),
    clock: zeroCounts(),
    trust: zeroCounts(),
    papers: zeroCounts(),
    path: zeroCounts(),
    nat: zeroCounts(),
    survey: zeroCounts(),
    health: zeroCounts(),
    'want-pages': zeroCounts(),
    pages: zeroCounts(),
    beat: zeroCounts(),
    broken: zeroCounts(),
  })
  return {
    gossip: { sent: zeroCounts(), received: zeroCounts() },
    sync: { sent: zeroCountsByKind(), received: zeroCountsByKind() },
    verdicts: { accept: 0, ignore: 0, reject: 0 },
  }
}

export function addToMessageCounts(
  counts: MessageAndByteCounts,
  bytes: number,
  messages = 1,
): void {
  counts.messages += messages
  counts.bytes += bytes
}
