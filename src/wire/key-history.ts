/** The rules for rotating the cluster key: which key changes a host accepts, and what a new change contains. */

import type { NodeId } from '../core/records/record.ts'
import {
  type AppliedKeyChange,
  createClusterKey,
  hashNodeIdsWithKey,
  type KeyChange,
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
export const unfinishedKeyChanges = (
  changes: readonly AppliedKeyChange[],
  keyIds: readonly string[],
): AppliedKeyChange[] =>
  changes.filter(({ former }) => keyIds.includes(createClusterKey(former).id))

export interface RotationRequest {
  /** The new, randomly generated key. */
  readonly key: string
  readonly wallMs: number
  /** The keys that the running agent accepts. */
  readonly keyIds: readonly string[]
  readonly staying: readonly NodeId[]
  readonly leaving: readonly NodeId[]
}

export function createKeyChange({ changes }: KeyHistory, request: RotationRequest): KeyChange {
  const { key, wallMs, keyIds, staying, leaving } = request
  // Also list the nodes locked out by earlier rotations that are still in progress. A host that missed one of those
  // rotations then locks out the same nodes.
  const earlier = unfinishedKeyChanges(changes, keyIds).flatMap(({ lockedOut }) => lockedOut)
  return {
    key,
    serial: Math.max(Math.round(wallMs), (changes.at(-1)?.serial ?? 0) + 1),
    replaces: keyIds,
    roster: hashNodeIdsWithKey(key, staying),
    lockedOut: [...new Set([...earlier, ...leaving])].filter((node) => !staying.includes(node)),
  }
}

/**
 * How a key change relates to the changes that a host has already applied. `next` follows directly from the current
 * key. A rival comes from a concurrent rotation, and wins if it has the higher serial number.
 */
export type KeyChangeClassification =
  | 'next'
  | 'applied'
  | 'earlier'
  | 'winning-rival'
  | 'losing-rival'
  | 'foreign'

export function classifyKeyChange(
  change: KeyChange,
  { key, changes }: KeyHistory,
): KeyChangeClassification {
  const formerKeys = changes.map(({ former }) => former)
  const isReplaced = (each: string) => change.replaces.includes(createClusterKey(each).id)
  if (change.key === key) return 'applied'
  if (formerKeys.includes(change.key)) return 'earlier'
  if (isReplaced(key)) return 'next'
  if (!formerKeys.some(isReplaced)) return 'foreign'
  return change.serial > (changes.at(-1)?.serial ?? 0) ? 'winning-rival' : 'losing-rival'
}

/**
 * Adds a key change to the history, and drops earlier changes whose previous key is no longer accepted. `keyIds` lists
 * the accepted keys. It is undefined if no agent is running, and then nothing is dropped.
 */
export function applyKeyChange(
  { key, changes }: KeyHistory,
  change: KeyChange,
  keyIds: readonly string[] | undefined,
): KeyHistory {
  const kept = keyIds ? unfinishedKeyChanges(changes, keyIds) : changes
  return { key: change.key, changes: [...kept, { ...change, former: key }] }
}
