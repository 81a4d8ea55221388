/**
 * Types for the cluster's shared key and its recent rotations. The core handles only ids and proofs derived from a key,
 * never the secret itself.
 */

import type { NodeId } from '../records/record.ts'

/** The place of a key among the keys of its cluster. */
export interface KeyLineage {
  /** The same for all keys that descend from one key by rotations. */
  readonly lineage: string
  /** 0 if the key does not come from a rotation, or if version 0.3.0 has generated it. */
  readonly serial: number
}

export const isNewerKey = (key: KeyLineage, than: KeyLineage): boolean =>
  key.lineage === than.lineage && key.serial > than.serial

export interface ClusterKey extends KeyLineage {
  /** Identifies the key without revealing it. */
  readonly id: string
  /**
   * Returns a proof that the node has this key: a message authentication code of the node's id, which only a holder of
   * the key can compute.
   */
  proofFor(node: NodeId): string
}

/** One run of `starling key rotate`. */
export interface KeyRotationSpec {
  /** Orders key rotations. If two are started concurrently, the one with the higher serial wins. */
  readonly serial: number
  readonly key: ClusterKey
  /** The cluster key that this host used before the rotation. */
  readonly previousKey: ClusterKey
  /** The nodes that may keep using the former key until they switch, each identified by its `keyedHashOfNodeId`. */
  readonly roster: ReadonlySet<string>
  readonly lockedOut: readonly NodeId[]
}

export interface Keyring {
  readonly key: ClusterKey
  /** The rotations of the cluster key, oldest first. The last one introduced `key`. */
  readonly rotations: readonly KeyRotationSpec[]
  /** The keys of the setting `clusterKeyAccept`, with which the operator changes the key by hand. */
  readonly additionalKeys: readonly ClusterKey[]
}

/** The stored progress of the latest key rotation. */
export interface KeyRotationProgress {
  /** The id of the key that the last rotation introduced. */
  readonly keyId: string
  /** The id of the newest key that has reached all nodes. Older keys no longer work. */
  readonly sharedKeyId: string
  /** The nodes that have not yet switched to the new key. */
  readonly awaited: readonly NodeAwaitingNewKey[]
  /** The newest key that this node has used. Absent if version 0.3.0 has stored the progress. */
  readonly newest?: KeyLineage
  readonly lockedOut?: readonly LockedOutNode[]
}

export interface LockedOutNode {
  readonly node: string
  /** Empty if unknown. */
  readonly name: string
}

export interface NodeAwaitingNewKey {
  readonly tag: string
  /**
   * The id to pass to `starling evict`. If the real node id is unknown, this is a placeholder that starts with
   * `unseen-`.
   */
  readonly id: string
  readonly name: string
}

/**
 * The length of a `keyedHashOfNodeId` in characters, which gives 48 bits. That is enough, because the hash depends on
 * the new cluster key: an attacker without the key cannot search offline for a node id with a matching hash.
 */
export const nodeIdHashLength = 8

/**
 * Returns a short, keyed hash (tag) of the node's id. During a key rotation, the operator passes the hashes of all
 * members on the command line, so they must be short enough for a thousand to fit.
 */
export const keyedHashOfNodeId = (key: ClusterKey, node: NodeId): string =>
  key.proofFor(node).slice(0, nodeIdHashLength)
