/** The messages of anti-entropy. Each is self-contained: they may arrive in any order or get lost. */

import type { Address } from './ip/address.ts'
import type { Prefix } from './ip/prefix.ts'
import type { Page } from './lists/pages.ts'
import type { PathMessage } from './paths/probe.ts'
import type { Entry, NodeId } from './records/record.ts'

/** Identifies the version of one item that a node has: an origin's entry or the fence of a prefix. */
export interface Stamp {
  readonly id: string
  /** Incarnation and seqno of an entry, or the fence and 0. */
  readonly version: readonly [number, number]
  /** The first 16 hex digits of the entry's hash. Empty for a fence. */
  readonly hash: string
}

/** An entry in transit, with the remaining lifetime of a tombstone. */
export interface Carried {
  readonly entry: Entry
  /** 0 if only the fences still count. For a record, infinity in memory and absent on the wire. */
  readonly remainMs: number
}

export type SyncMessage =
  /** Carries the digest of all records. The answer is `match` or `buckets`. */
  | { readonly type: 'probe'; readonly root: string }
  | { readonly type: 'match'; readonly root: string }
  /** The records differ. Carries a digest for each bucket. The answer is `summary`. */
  | { readonly type: 'buckets'; readonly root: string; readonly buckets: readonly string[] }
  /** Lists what the sender has in some buckets. The answer is `delta`. `last`: no more summaries follow. */
  | {
      readonly type: 'summary'
      readonly buckets: readonly number[]
      readonly stamps: readonly Stamp[]
      readonly last: boolean
    }
  /** Carries entries that the receiver lacks, and asks for others. `last`: no more deltas follow. */
  | {
      readonly type: 'delta'
      readonly carried: readonly Carried[]
      readonly want: readonly string[]
      readonly last: boolean
      /** The sender passes entries on for a newcomer, so connections to and from that node can wait. */
      readonly isSponsored?: true
    }
  /** A sponsor greets a newcomer with free subnets that it has offered to nobody else. */
  | { readonly type: 'welcome'; readonly subnets: readonly Prefix[] }
  /** A sponsor reports to a newcomer that every living node has had this digest. */
  | { readonly type: 'agreed'; readonly root: string }
  /**
   * Carries the sender's wall clock in ms since 1970. The first one opens a connection. Each later one is a question,
   * answered in kind.
   */
  | { readonly type: 'clock'; readonly wallMs: number }
  /** Carries the digest of the sender's credentials. The answer is `papers` if the receiver's differ. */
  | { readonly type: 'trust'; readonly digest: string; readonly asks: boolean }
  | { readonly type: 'papers'; readonly credentials: readonly Uint8Array[] }
  /** The result of a dial back, which began with the multiaddr `dialled`. `outside` is absent if it succeeded. */
  | { readonly type: 'nat'; readonly dialled: string; readonly outside: Address | undefined }
  | PathMessage
  | HealthMessage
  | ListMessage

export type ListMessage =
  /** Asks for the pages of lists that differ from `hashes`. The answer is `pages`, with the same `id`. */
  | {
      readonly type: 'want-pages'
      readonly id: number
      readonly lists: readonly {
        readonly node: NodeId
        readonly name: string
        readonly hashes: readonly string[]
      }[]
    }
  /** Has the pages of each list, in the order of the request. `isCut`: there was no room for the rest. */
  | {
      readonly type: 'pages'
      readonly id: number
      readonly lists: readonly (readonly Page[])[]
      readonly isCut: boolean
    }

export type HealthMessage =
  /** Asks the receiver for its health. The receiver passes the query on to all its other peers. */
  | { readonly type: 'survey'; readonly query: string }
  /** Carries signed reports towards the node that asked. */
  | { readonly type: 'health'; readonly query: string; readonly reports: readonly Uint8Array[] }

export type Delta = Extract<SyncMessage, { type: 'delta' }>

export const syncLimits = {
  /** Limit on one encoded message. The transport refuses longer ones. */
  messageBytes: 65_536,
  /** Senders split messages at about this size. */
  targetBytes: 49_152,
  buckets: 64,
  stamps: 600,
  wants: 600,
  /** Even reports of the greatest length fit into one message. */
  healthReports: 7,
} as const
