/** The cluster key and its recent rotations, as the core sees them. The core never sees a key itself. */

import type { NodeId } from '../records/record.ts'

export interface ClusterKey {
  /** Identifies the key without revealing it. */
  readonly id: string
  /** Returns a MAC of the node's id, which only a holder of the key can compute. */
  proofFor(node: NodeId): string
}

/** One run of `starling key rotate`. */
export interface KeyRotationSpec {
  /** If two rotations begin at the same time, the higher serial wins. */
  readonly serial: number
  readonly key: ClusterKey
  /** The key that this host had before. */
  readonly former: ClusterKey
  /** The nodes that may keep using the former key until they switch, each identified by its `shortNodeTag`. */
  readonly roster: ReadonlySet<string>
  readonly lockedOut: readonly NodeId[]
}

export interface Keyring {
  readonly key: ClusterKey
  /** Oldest first. The last rotation introduced `key`. */
  readonly rotations: readonly KeyRotationSpec[]
}

/** The stored progress of the latest key rotation. */
export interface RotationProgress {
  /** The id of the key that the last rotation introduced. */
  readonly keyId: string
  /** The id of the newest key that has reached all nodes. Older keys no longer work. */
  readonly sharedKeyId: string
  /** The nodes that have not switched. */
  readonly awaited: readonly NodePendingRotation[]
}

export interface NodePendingRotation {
  readonly tag: string
  /** The argument for `starling evict`: the node's id, or `unseen-TAG` if this node never had its record. */
  readonly id: string
  readonly name: string
}

/**
 * The length of a node's tag in characters, which gives 48 bits. An attacker without the new key cannot search for a
 * matching identity offline, so 48 bits are enough.
 */
export const shortNodeTagLength = 8

/** A short form of the node's id, so that the roster of a thousand nodes fits into a command line. */
export const shortNodeTag = (key: ClusterKey, node: NodeId): string =>
  key.proofFor(node).slice(0, shortNodeTagLength)
