/** Decides whether a received record or tombstone may enter the record map. */

import { isSubnetOfPool } from '../ip/pool.ts'
import {
  compareRecordVersions,
  type NodeId,
  type NodeRecord,
  type SignedEntry,
} from '../records/record.ts'
import type { GossipVerdict } from '../vocabulary/effect.ts'

export interface EntryValidationContext {
  readonly cluster: string
  readonly known: SignedEntry | undefined
  /** True if this node has room to store a record or tombstone (`kind`) of a node that it does not know yet. */
  hasRoom(kind: SignedEntry['body']['kind']): boolean
  /** True if this node has a responsive connection to `node`. */
  readonly isAlive: (node: NodeId) => boolean
}

export type EntryValidationResult =
  | { readonly admitted: true }
  | {
      readonly admitted: false
      readonly verdict: GossipVerdict
      readonly why: EntryRejectionReason
    }

export type EntryRejectionReason =
  | 'foreign-cluster'
  | 'claim-outside-pool'
  | 'two-claims-of-a-pool'
  | 'evicts-the-living'
  /** The limit on known nodes is reached. */
  | 'no-room'

export function validateReceivedEntry(
  entry: SignedEntry,
  context: EntryValidationContext,
): EntryValidationResult {
  const { body } = entry
  if (body.cluster !== context.cluster) return refuse('reject', 'foreign-cluster')
  const { known } = context
  const isKnown = known?.body.kind === 'record' || known?.body.kind === body.kind
  if (!isKnown && !context.hasRoom(body.kind)) return refuse('ignore', 'no-room')
  if (body.kind === 'record') return validateRecordClaims(body)
  const ended = validateRecordClaims(body.ended.body)
  if (!ended.admitted) return ended
  if (body.reason === 'left') return admitted
  // An eviction that is older than the node's current record cannot remove the node. Accept it anyway, because all
  // nodes must learn which prefixes it released.
  if (known && compareRecordVersions(body.version, known.body.version) < 0) return admitted
  // Refuse the eviction of a node that we know to be alive. Use `ignore`, because `reject` would penalize a sender
  // that may simply be unable to reach that node.
  return context.isAlive(body.origin) ? refuse('ignore', 'evicts-the-living') : admitted
}

function validateRecordClaims(record: NodeRecord): EntryValidationResult {
  for (const { prefix } of record.claims) {
    if (!record.pools.some((pool) => isSubnetOfPool(pool, prefix))) {
      return refuse('reject', 'claim-outside-pool')
    }
  }
  const families = new Set(record.claims.map(({ prefix }) => prefix.family))
  return families.size === record.claims.length
    ? admitted
    : refuse('reject', 'two-claims-of-a-pool')
}

const admitted: EntryValidationResult = { admitted: true }
const refuse = (verdict: GossipVerdict, why: EntryRejectionReason): EntryValidationResult => ({
  admitted: false,
  verdict,
  why,
})
