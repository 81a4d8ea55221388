/**
 * Builds the messages of anti-entropy, the exchange that gives two peers the same records.
 *
 * 1. `probe`: A sends the root digest of its records.
 * 2. `match` or `buckets`: B confirms the digest, or sends the digest of each bucket.
 * 3. `summary`: A lists its ids and versions in the buckets that differ.
 * 4. `delta`: B sends the entries that A lacks and requests those that it lacks itself, which A then sends.
 *
 * Each reply depends only on the request and the current records, so an interrupted exchange can simply be repeated.
 * All messages are bounded in size.
 */

import type { RecordMap } from '../records/record-map.ts'
import type { Millis } from '../step/rng.ts'
import {
  type DeltaMessage,
  type SignedEntryWithTtl,
  type SyncMessage,
  syncLimits,
  type VersionStamp,
} from '../vocabulary/sync-message.ts'

export const buildDigestMessage = (records: RecordMap): SyncMessage => ({
  type: 'probe',
  root: records.root,
})

export function buildReplyToDigest(records: RecordMap, root: string): SyncMessage {
  return root === records.root
    ? { type: 'match', root }
    : { type: 'buckets', root: records.root, buckets: records.buckets }
}

/**
 * Answers a peer's bucket digests. For each bucket whose digest differs from ours, lists the ids and versions of our
 * entries, in messages of bounded size.
 */
export function buildReplyToBucketDigests(
  records: RecordMap,
  peerDigests: readonly string[],
): SyncMessage[] {
  const ours = records.buckets
  const differing = ours
    .map((_, index) => index)
    .filter((index) => ours[index] !== peerDigests[index])
  const byBucket = differing.map((bucket): [number, VersionStamp[]] => [
    bucket,
    records.versionStampsIn(bucket),
  ])
  return chunkByWeight(byBucket, ([, stamps]) => stamps.length, syncLimits.stamps).map(
    (part, index, parts) => ({
      type: 'summary',
      buckets: part.map(([bucket]) => bucket),
      // Tell the peer which versions we have, as many as fit in the message. Truncating is safe: at worst, the peer
      // sends entries that we already have.
      stamps: part.flatMap(([, stamps]) => stamps).slice(0, syncLimits.stamps),
      last: index === parts.length - 1,
    }),
  )
}

/**
 * Builds the reply to a peer's summary of its entry ids and versions. The reply carries the entries that the peer
 * lacks, and requests those that this node lacks.
 */
export function buildReplyToSummary(
  records: RecordMap,
  summary: Extract<SyncMessage, { type: 'summary' }>,
  now: Millis,
): SyncMessage[] {
  const theirs = new Map(summary.stamps.map((stamp) => [stamp.id, stamp]))
  const give = summary.buckets
    .flatMap((bucket) => records.versionStampsIn(bucket))
    .filter((ours) => isNewerOrConflicting(ours, theirs.get(ours.id)))
    .map(({ id }) => id)
  const want = summary.stamps
    .filter(
      (stamp) =>
        records.shouldRequest(stamp.id) &&
        isNewerOrConflicting(stamp, records.versionStampOf(stamp.id)),
    )
    .map(({ id }) => id)
  return buildDeltaMessages(records, { give, want, last: summary.last }, now)
}

/**
 * Builds the reply to a `delta` message, with the entries that the peer requested. If the request was marked `last`,
 * the reply ends the anti-entropy exchange.
 */
export function buildReplyToEntryRequest(
  records: RecordMap,
  request: { readonly want: readonly string[]; readonly last: boolean },
  now: Millis,
): SyncMessage[] {
  return buildDeltaMessages(records, { give: request.want, want: [], last: request.last }, now)
}

/** Builds `delta` messages of bounded size that send the entries in `give` and request those in `want`. */
export function buildDeltaMessages(
  records: RecordMap,
  exchange: { give: readonly string[]; want: readonly string[]; last: boolean },
  now: Millis,
): DeltaMessage[] {
  // Deduplicate by hash. A tombstone can be requested twice: by its node's id, and by a prefix that the node owned.
  const byHash = new Map<string, SignedEntryWithTtl>()
  for (const id of exchange.give) {
    const item = records.entryWithTtl(id, now)
    if (item) byHash.set(item.entry.hash, item)
  }
  const carried = [...byHash.values()]
  const parts = chunkByWeight(
    carried,
    ({ entry }) => entry.envelope.length + 16,
    syncLimits.targetBytes,
  )
  // Put the ids that we request (`want`) in a message of their own. A message that is already full of entries has no
  // room for them.
  if (parts.length === 0 || exchange.want.length > 0) parts.push([])
  return parts.map((part, index) => ({
    type: 'delta',
    carried: part,
    want: index === parts.length - 1 ? exchange.want.slice(0, syncLimits.wants) : [],
    last: exchange.last && index === parts.length - 1,
  }))
}

function isNewerOrConflicting(a: VersionStamp, b: VersionStamp | undefined): boolean {
  if (!b) return true
  const order = a.version[0] - b.version[0] || a.version[1] - b.version[1]
  return order > 0 || (order === 0 && a.hash !== b.hash)
}

/** Splits `items` into consecutive chunks that weigh at most `weightMax`. A heavier item gets a chunk of its own. */
function chunkByWeight<T>(
  items: readonly T[],
  weigh: (item: T) => number,
  weightMax: number,
): T[][] {
  const parts: T[][] = []
  let weight = Number.POSITIVE_INFINITY
  for (const item of items) {
    weight += weigh(item)
    if (weight > weightMax) {
      parts.push([])
      weight = weigh(item)
    }
    parts.at(-1)?.push(item)
  }
  return parts
}
