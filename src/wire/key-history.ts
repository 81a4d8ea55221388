/** The rules for rotating the cluster key: which key changes a host accepts, and what a new change contains. */

import { isNewerKey, keyedHashOfNodeId } from '../core/admission/keyring.ts'
import { type NodeId, recordLimits } from '../core/records/record.ts'
import {
  type AppliedKeyChange,
  type ClusterKeyChange,
  clusterKeyFromHex,
  hashNodeIdsWithKey,
} from './cluster-key.ts'
import { composeKey } from './key-lineage.ts'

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
  /** 32 random bytes in hex. */
  readonly random: string
  /** The ids of the cluster keys that the running agent accepts. The new key replaces them. */
  readonly keyIds: readonly string[]
  readonly staying: readonly NodeId[]
  readonly leaving: readonly NodeId[]
}

/**
 * How a rotation raises the serial. Hosts follow the highest serial, so a locked-out node counts for more than
 * thousands of routine rotations. `routineMax` is the range of a random step, which keeps concurrent rotations apart.
 * Version 0.3.0 takes its serials from the clock, and `lockOutMin` is above all of those.
 */
const serialSteps = { routineMax: 2 ** 16, perLockedOutNode: 2 ** 28, lockOutMin: 10 ** 13 }
/** How many locked-out nodes a line repeats from unfinished rotations. The roster keeps the others out too. */
const repeatedLockOutsMax = 32
/** A record proves the current key, and the former key of each of these. */
const changesMax = recordLimits.keyProofs - 1

export function createKeyChange(
  history: KeyHistory,
  request: KeyRotationRequest,
): ClusterKeyChange {
  const { random, keyIds, staying, leaving } = request
  const base = serialOf(history)
  const { routineMax, perLockedOutNode, lockOutMin } = serialSteps
  const floor =
    leaving.length > 0 ? Math.max(base, lockOutMin) + leaving.length * perLockedOutNode : base
  const serial = floor + 1 + (Number.parseInt(random.slice(0, 8), 16) % routineMax)
  const key = composeKey({ lineage: clusterKeyFromHex(history.key).lineage, serial }, random)
  // Carry over the locked-out nodes from rotations that are still in progress, because some host may have missed a
  // rotation.
  const earlier = keyRotationsInProgress(history.changes, keyIds).flatMap(
    ({ lockedOut }) => lockedOut,
  )
  const repeated = [...new Set(earlier)].slice(-repeatedLockOutsMax)
  return {
    key,
    serial,
    base,
    replaces: keyIds,
    roster: hashNodeIdsWithKey(key, staying),
    lockedOut: [...new Set([...repeated, ...leaving])].filter((node) => !staying.includes(node)),
  }
}

const serialOf = ({ key, changes }: KeyHistory): number =>
  changes.at(-1)?.serial ?? clusterKeyFromHex(key).serial

/**
 * How a key change fits into a host's key history:
 * - `next`: it replaces the host's current key.
 * - `later`: it comes after rotations that the host has missed.
 * - `applied`: it is the host's latest change.
 * - `earlier`: the host applied it before its latest change.
 * - `winning-rival`, `losing-rival`: it is concurrent with the host's latest change.
 * - `conflicting-rival`: it is concurrent with the host's latest change, and the two lock out different nodes.
 * - `foreign`: it belongs to another cluster, is older than the host's key, or has missed a lock-out.
 */
export type KeyChangeClassification =
  | 'next'
  | 'later'
  | 'applied'
  | 'earlier'
  | 'winning-rival'
  | 'losing-rival'
  | 'conflicting-rival'
  | 'foreign'

/** `self` is the host's node id, or undefined if the host must not rely on the change's roster. */
export function classifyKeyChange(
  change: ClusterKeyChange,
  history: KeyHistory,
  self: NodeId | undefined,
): KeyChangeClassification {
  const { key, changes } = history
  if (change.key === key) return 'applied'
  if (changes.some(({ former }) => former === change.key)) return 'earlier'
  if (replaces(change, key)) return 'next'
  const latest = changes.at(-1)
  if (latest && changes.some(({ former }) => replaces(change, former))) {
    const isWeaker = readmitsNode(change, history)
    const isStronger = change.lockedOut.some((node) => keeps(latest, node))
    if (isWeaker) return isStronger ? 'conflicting-rival' : 'losing-rival'
    const order = change.serial - latest.serial || (change.key > key ? 1 : -1)
    return isStronger || order > 0 ? 'winning-rival' : 'losing-rival'
  }
  // A host that was itself out of date can print a line with a high serial, whose roster has nodes that were locked
  // out meanwhile. So no lock-out may lie between the key that the line has replaced and this host's key.
  const serial = serialOf(history)
  const isLater =
    change.serial > serial && (change.base ?? change.serial) + serialSteps.perLockedOutNode > serial
  const isSameCluster =
    clusterKeyFromHex(change.key).lineage === clusterKeyFromHex(key).lineage ||
    (self !== undefined && keeps(change, self))
  return isLater && isSameCluster ? 'later' : 'foreign'
}

/** True if the change would admit a node that this host has locked out. */
function readmitsNode(change: ClusterKeyChange, { changes }: KeyHistory): boolean {
  const latest = changes.at(-1)
  return changes
    .flatMap(({ lockedOut }) => lockedOut)
    .some((node) => keeps(change, node) && !(latest && keeps(latest, node)))
}

const replaces = (change: ClusterKeyChange, key: string): boolean =>
  change.replaces.includes(clusterKeyFromHex(key).id)

const keeps = ({ key, roster }: ClusterKeyChange, node: NodeId): boolean =>
  roster.includes(keyedHashOfNodeId(clusterKeyFromHex(key), node))

/** True if rotations have led from the key `former` to the key of the history. */
export const succeedsKey = ({ key, changes }: KeyHistory, former: string): boolean =>
  changes.some((change) => change.former === former) ||
  isNewerKey(clusterKeyFromHex(key), clusterKeyFromHex(former))

/**
 * Adds a key change to the history, and drops finished rotations. A rotation is finished when its old key is no longer
 * in `keyIds`, the keys that the agent accepts. If no agent is running, `keyIds` is undefined.
 */
export function applyKeyChange(
  { key, changes }: KeyHistory,
  change: ClusterKeyChange,
  keyIds: readonly string[] | undefined,
): KeyHistory {
  const unfinished = keyIds ? keyRotationsInProgress(changes, keyIds) : changes
  const all = [...unfinished, { ...change, former: key }]
  // Keep the oldest key. It is the only one that all hosts accept, however many of these rotations they have missed.
  return { key: change.key, changes: all.toSpliced(1, Math.max(0, all.length - changesMax)) }
}
