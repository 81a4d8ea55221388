/**
 * Decides which nodes the cluster key admits.
 *
 * The key itself guards only connections. Records also arrive through other nodes and from the disk, so each record
 * proves which keys its node has. During a rotation, the roster admits the members that have not switched yet.
 */

import type { NodeId, NodeRecord } from '../records/record.ts'
import {
  type ClusterKey,
  type KeyRotationSpec,
  type Keyring,
  keyedHashOfNodeId,
} from './keyring.ts'

/** How far the rotations of a keyring have come. */
export interface RotationStage {
  /** The rotations whose old keys are still accepted, oldest first. */
  readonly unfinished: readonly KeyRotationSpec[]
  /** The rotations whose rosters restrict admission. */
  readonly enforced: readonly KeyRotationSpec[]
}

/** Which key this node had when it stored its records. `unknown` means that its own record proves none. */
export type KeyOfStoredRecords = 'accepted' | 'retired' | 'unknown'

export class KeyAdmission {
  /** The current key and the old keys of unfinished rotations, newest first. */
  readonly keys: readonly ClusterKey[]
  readonly stage: RotationStage
  readonly #keyring: Keyring
  readonly #acceptedKeys: readonly ClusterKey[]

  constructor(keyring: Keyring, stage: RotationStage) {
    this.#keyring = keyring
    this.stage = stage
    this.keys = [keyring.key, ...stage.unfinished.map(({ previousKey }) => previousKey).reverse()]
    this.#acceptedKeys = [...this.keys, ...keyring.additionalKeys]
  }

  accepts(keyId: string): boolean {
    return this.#acceptedKeys.some(({ id }) => id === keyId)
  }

  /** True if the record proves a key that this node accepts. */
  isProvenBy(record: NodeRecord): boolean {
    return this.#acceptedKeys.some((key) => provesKey(record, key))
  }

  /**
   * True unless a key rotation has locked the node out. To pass a rotation, the node must be on the rotation's roster,
   * or have a key at least as new as the rotation's key.
   */
  passesRosters(node: NodeId, hasKey: (key: ClusterKey) => boolean): boolean {
    for (const rotation of this.#keyring.rotations.toReversed()) {
      if (hasKey(rotation.key)) return true
      if (rotation.lockedOut.includes(node)) return false
      if (this.stage.enforced.includes(rotation) && !isOnRoster(rotation, node)) return false
    }
    return true
  }

  /**
   * True if a record from a peer may enter the map. `isMember` means that this node has admitted the record's node
   * already, or has a connection to it.
   */
  admitsReceived(record: NodeRecord, { isMember }: { readonly isMember: boolean }): boolean {
    // Hosts that change the key by hand prove one that we may not have yet.
    return this.#admits(record, isMember || !this.isKeyFromRotation)
  }

  /** True if a record may stay that this node has stored earlier, perhaps long ago and under another key. */
  admitsStored(record: NodeRecord, storedUnder: KeyOfStoredRecords): boolean {
    const isCurrent = storedUnder === 'accepted'
    if (this.isKeyFromRotation) return this.#admits(record, isCurrent && !record.keys)
    // A host whose stored records prove no key, as when it gets its first one, keeps its members.
    return this.#admits(record, isCurrent || (storedUnder === 'unknown' && !record.keys))
  }

  #admits(record: NodeRecord, needsNoProof: boolean): boolean {
    if (!this.passesRosters(record.origin, (key) => provesKey(record, key))) return false
    // While a rotation is unfinished, its roster vouches for the node. The node's key may be one that we have skipped.
    return needsNoProof || this.stage.unfinished.length > 0 || this.isProvenBy(record)
  }

  get isKeyFromRotation(): boolean {
    return this.#keyring.rotations.length > 0 || this.#keyring.key.serial > 0
  }
}

export const provesKey = ({ origin, keys }: NodeRecord, key: ClusterKey): boolean =>
  keys?.proofs.includes(key.proofFor(origin)) === true

export const isOnRoster = ({ key, roster }: KeyRotationSpec, node: NodeId): boolean =>
  roster.has(keyedHashOfNodeId(key, node))
