/** Decides how a host's cluster key changes: which lines it takes, and what a new line contains. */

import type { NodeId } from '../core/records/record.ts'
import { type AppliedChange, clusterKeyOf, type KeyChange, rosterOf } from './cluster-key.ts'

/** A host's cluster key, with the changes that led to it, oldest first. */
export interface KeyHistory {
  readonly key: string
  readonly changes: readonly AppliedChange[]
}

/** Returns the changes whose former keys still work. `keyIds`: the keys that the running agent accepts. */
export const unfinishedChanges = (
  changes: readonly AppliedChange[],
  keyIds: readonly string[],
): AppliedChange[] => changes.filter(({ former }) => keyIds.includes(clusterKeyOf(former).id))

export interface RotationRequest {
  /** New and random. */
  readonly key: string
  readonly wallMs: number
  /** The keys that the running agent accepts. */
  readonly keyIds: readonly string[]
  readonly staying: readonly NodeId[]
  readonly leaving: readonly NodeId[]
}

export function newChange({ changes }: KeyHistory, request: RotationRequest): KeyChange {
  const { key, wallMs, keyIds, staying, leaving } = request
  // A host that skips the line of an unfinished rotation must lock out the same nodes.
  const earlier = unfinishedChanges(changes, keyIds).flatMap(({ lockedOut }) => lockedOut)
  return {
    key,
    serial: Math.max(Math.round(wallMs), (changes.at(-1)?.serial ?? 0) + 1),
    replaces: keyIds,
    roster: rosterOf(key, staying),
    lockedOut: [...new Set([...earlier, ...leaving])].filter((node) => !staying.includes(node)),
  }
}

/**
 * How a change relates to a host's keys. `next` follows its present key. A rival began from an older key, at the same
 * time as the host's last change, and the one with the higher serial wins.
 */
export type Standing = 'next' | 'applied' | 'earlier' | 'winning-rival' | 'losing-rival' | 'foreign'

export function standingOf(change: KeyChange, { key, changes }: KeyHistory): Standing {
  const formerKeys = changes.map(({ former }) => former)
  const isReplaced = (each: string) => change.replaces.includes(clusterKeyOf(each).id)
  if (change.key === key) return 'applied'
  if (formerKeys.includes(change.key)) return 'earlier'
  if (isReplaced(key)) return 'next'
  if (!formerKeys.some(isReplaced)) return 'foreign'
  return change.serial > (changes.at(-1)?.serial ?? 0) ? 'winning-rival' : 'losing-rival'
}

/** Forgets the finished changes. Without `keyIds` from a running agent, any change may be unfinished. */
export function withChange(
  { key, changes }: KeyHistory,
  change: KeyChange,
  keyIds: readonly string[] | undefined,
): KeyHistory {
  const kept = keyIds ? unfinishedChanges(changes, keyIds) : changes
  return { key: change.key, changes: [...kept, { ...change, former: key }] }
}
