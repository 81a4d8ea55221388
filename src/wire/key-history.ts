/** The rules for rotating the cluster key: which key changes a host accepts, and what a new change contains. */

import type { NodeId } from '../core/records/record.ts'
import {
  type AppliedKeyChange,
  type ClusterKeyChange,
  clusterKeyFromHex,
  hashNodeIdsWithKey,
} from './cluster-key.ts'

/** A host's cluster key, with the changes that led to it, oldest first. */
export interface KeyHistory {
  readonly key: string
  readonly changes: readonly AppliedKeyChange[]
}

/**
 * Returns the key rotations that are still in progress, meaning that their previous key is still accepted. `keyIds`
 * lists the keys that the running agent accepts.
 */
export const keyRotationsInProgress = (
  changes: readonly AppliedKeyChange[],
  keyIds: readonly string[],
): AppliedKeyChange[] =>
  changes.filter(({ former }) => keyIds.includes(clusterKeyFromHex(former).id))

export interface KeyRotationRequest {
  /** The new, randomly generated key. */
  readonly key: string
  readonly wallMs: number
  /** The ids of the cluster keys that the running agent accepts. The new key replaces them. */
  readonly keyIds: readonly string[]
  readonly staying: readonly NodeId[]
  readonly leaving: readonly NodeId[]
}

export function createKeyChange(
  { changes }: KeyHistory,
  request: KeyRotationRequest,
): ClusterKeyChange {
  const { key, wallMs, keyIds, staying, leaving } = request
  // Carry over the locked-out nodes from rotations that are still in progress, because some host may have missed a
  // rotation.
  const earlier = keyRotationsInProgress(changes, keyIds).flatMap(({ lockedOut }) => lockedOut)
  return {
    key,
    serial: Math.max(Math.round(wallMs), (changes.at(-1)?.serial ?? 0) + 1),
    replaces: keyIds,
    roster: hashNodeIdsWithKey(key, staying),
    lockedOut: [...new Set([...earlier, ...leaving])].filter((node) => !staying.includes(node)),
  }
}

/**
 * How a key change fits into a host's key history:
 * - `next`: it replaces the host's current key.
 * - `applied`: it is the host's latest change.
 * - `earlier`: the host applied it before its latest change.
 * - `winning-rival`, `losing-rival`: it is concurrent with the host's latest change. The higher serial number wins.
 * - `foreign`: it is unrelated to the host's keys.
 */
export type KeyChangeClassification =
  | 'next'
  | 'applied'
  | 'earlier'
  | 'winning-rival'
  | 'losing-rival'
  | 'foreign'

export function classifyKeyChange(
  change: ClusterKeyChange,
  { key, changes }: KeyHistory,
): KeyChangeClassification {
  const formerKeys = changes.map(({ former }) => former)
  const isReplaced = (each: string) => change.replaces.includes(clusterKeyFromHex(each).id)
  if (change.key === key) return 'applied'
  if (formerKeys.includes(change.key)) return 'earlier'
  if (isReplaced(key)) return 'next'
  if (!formerKeys.some(isReplaced)) return 'foreign'
  return change.serial > (changes.at(-1)?.serial ?? 0) ? 'winning-rival' : 'losing-rival'
}

/**
 * Adds a key change to the history, and drops finished rotations. A rotation is finished when its old key is no longer
 * in `keyIds`, the keys that the agent accepts. If no agent is running, `keyIds` is undefined and nothing is dropped.
 */
export function applyKeyChange(
  { key, changes }: KeyHistory,
  change: ClusterKeyChange,
  keyIds: readonly string[] | undefined,
): KeyHistory {
  const kept = keyIds ? keyRotationsInProgress(changes, keyIds) : changes
  return { key: change.key, changes: [...kept, { ...change, former: key }] }
}
