/** The messages of anti-entropy. Each is self-contained: they may arrive in any order or get lost. */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { ContainerListPage } from '../lists/pages.ts'
import type { PathTestMessage } from '../paths/probe.ts'
import type { NodeId, SignedEntry } from '../records/record.ts'

/** The version of one replicated item: a node's record or tombstone, or a prefix's fencing token. */
export interface VersionStamp {
  readonly id: string
  /** `[incarnation, seqno]` for a node's record or tombstone, or `[token, 0]` for a prefix's fencing token. */
  readonly version: readonly [number, number]
  /** The first 16 hex digits of the hash of the node's record or tombstone. Empty if `id` names a prefix. */
  readonly hash: string
}

/** A node's record or tombstone as it is sent to peers, together with its remaining lifetime. */
export interface SignedEntryWithTtl {
  readonly entry: SignedEntry
  /**
   * The time until a tombstone expires, or Infinity for a record. An expired tombstone is still sent, with 0 here, as
   * proof that its prefixes were freed.
   */
  readonly remainMs: number
}

export type SyncMessage =
  /**
   * Carries the digest of all the sender's records. The receiver answers with `match` if its own digest is the same,
   * and otherwise with `buckets`.
   */
  | { readonly type: 'probe'; readonly root: string }
  | { readonly type: 'match'; readonly root: string }
  /**
   * Answers a `probe` whose digest did not match. The records are divided into buckets, and this message carries a
   * digest of each. The receiver answers with `summary`.
   */
  | { readonly type: 'buckets'; readonly root: string; readonly buckets: readonly string[] }
  /**
   * Lists the versions of the sender's entries in `buckets`, the buckets whose digests differ between the two nodes.
   * The receiver answers with `delta`. `last` is true if no more summaries follow.
   */
  | {
      readonly type: 'summary'
      readonly buckets: readonly number[]
      readonly stamps: readonly VersionStamp[]
      readonly last: boolean
    }
  /**
   * Carries records and tombstones that the receiver lacks, and requests those in `want`. `last` is true if no more
   * deltas follow.
   */
  | {
      readonly type: 'delta'
      readonly carried: readonly SignedEntryWithTtl[]
      readonly want: readonly string[]
      readonly last: boolean
      /**
       * True if the sender is relaying records to help a node join. Because the sender relays every update, the
       * receiver need not hurry to connect to more peers.
       */
      readonly isSponsored?: true
    }
  /** Offers free subnets to a joining node. The sender has not offered them to any other node. */
  | { readonly type: 'welcome'; readonly subnets: readonly Prefix[] }
  /**
   * Tells a joining node that it may confirm its subnet claim. All live nodes have reported the same digest of their
   * records (`root`), which shows that they have all seen the claim.
   */
  | { readonly type: 'agreed'; readonly root: string }
  /**
   * Carries the sender's wall clock in ms since 1970. Both sides send it when a connection opens. If it is sent again
   * later, the receiver replies with its own time.
   */
  | { readonly type: 'clock'; readonly wallMs: number }
  /**
   * Carries the digest of the sender's credentials. If the receiver's digest differs, it replies with its own
   * credentials.
   */
  | { readonly type: 'trust'; readonly digest: string; readonly asks: boolean }
  | { readonly type: 'papers'; readonly credentials: readonly Uint8Array[] }
  /**
   * The result of a NAT test, in which the sender tried to open a connection to the receiver. `dialled` is the first
   * multiaddr that it tried. `outside` is the receiver's external address, and is set only if the dial failed.
   */
  | { readonly type: 'nat'; readonly dialled: string; readonly outside: Address | undefined }
  | PathTestMessage
  | HealthMessage
  | ListSyncMessage

export type ListSyncMessage =
  /**
   * Requests pages (chunks) of the container lists that nodes publish. `hashes` identifies the pages that the sender
   * already has, so that only differing pages are returned. The answer is a `pages` message with the same `id`.
   */
  | {
      readonly type: 'want-pages'
      readonly id: number
      readonly lists: readonly {
        readonly node: NodeId
        readonly name: string
        readonly hashes: readonly string[]
      }[]
    }
  /**
   * Answers a request for pages (chunks of the nodes' container lists). `lists` is in the same order as the request.
   * `isCut` is true if the reply was truncated.
   */
  | {
      readonly type: 'pages'
      readonly id: number
      readonly lists: readonly (readonly ContainerListPage[])[]
      readonly isCut: boolean
    }

export type HealthMessage =
  /** Asks the receiver for its health. The receiver passes the query on to all its other peers. */
  | { readonly type: 'survey'; readonly query: string }
  /** Carries signed health reports back towards the node that asked for them. */
  | { readonly type: 'health'; readonly query: string; readonly reports: readonly Uint8Array[] }

export type DeltaMessage = Extract<SyncMessage, { type: 'delta' }>

export const syncLimits = {
  /** Limit on one encoded message. The transport refuses longer ones. */
  messageBytes: 65_536,
  /** The size to aim for when a large payload is split into several messages. */
  targetBytes: 49_152,
  buckets: 64,
  stamps: 600,
  wants: 600,
  /**
   * The maximum number of health reports in one message. They fit in `messageBytes` even if each is as large as
   * possible.
   */
  healthReports: 7,
} as const
