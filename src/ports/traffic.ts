/** Counters for the messages sent and received. */

import type { GossipVerdict } from '../core/effect.ts'
import type { SyncMessage } from '../core/sync-message.ts'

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
  const none = (): MessageAndByteCounts => ({ messages: 0, bytes: 0 })
  const noWords = (): Record<SyncMessageKind, MessageAndByteCounts> => ({
    probe: none(),
    match: none(),
    buckets: none(),
    summary: none(),
    delta: none(),
    welcome: none(),
    agreed: none(),
    clock: none(),
    trust: none(),
    papers: none(),
    path: none(),
    nat: none(),
    survey: none(),
    health: none(),
    'want-pages': none(),
    pages: none(),
    beat: none(),
    broken: none(),
  })
  return {
    gossip: { sent: none(), received: none() },
    sync: { sent: noWords(), received: noWords() },
    verdicts: { accept: 0, ignore: 0, reject: 0 },
  }
}

export function addToMessageCounts(flow: MessageAndByteCounts, bytes: number, messages = 1): void {
  flow.messages += messages
  flow.bytes += bytes
}
