/** The rules for rotating the cluster key: which key changes a host accepts, and what a new change contains. */

import { isNewerKey, keyedHashOfNodeId, type LockedOutNode } from '../core/admission/keyring.ts'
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
const keyRotationsInProgress = (
  changes: readonly AppliedKeyChange[],
  keyIds: readonly string[],
): AppliedKeyChange[] =>
  changes.filter(({ former }) => keyIds.includes(clusterKeyFromHex(former).id))

export interface KeyState extends KeyHistory {
  /** The nodes that the agent knows to be locked out. The history forgets them when their rotation has finished. */
  readonly lockedOut?: readonly LockedOutNode[]
}

/** A key that reaches a host: in the line of a rotation, in an invitation, or in its key file. */
export interface KeyOffer extends KeyHistory {
  /** The change that has introduced the key, if `changes` lacks it. */
  readonly line?: ClusterKeyChange | undefined
}

export const offerOfLine = (line: ClusterKeyChange): KeyOffer => ({
  key: line.key,
  changes: [],
  line,
})

/**
 * Returns what an invitation says about the key. A finished rotation comes without its old key, and only in a cluster
 * that has locked a host out. Elsewhere the key's serial is enough to judge it.
 */
export function offerOfInvitation(
  { key, changes }: KeyHistory,
  keyIds: readonly string[] | undefined,
): KeyOffer {
  const unfinished = keyIds ? keyRotationsInProgress(changes, keyIds) : changes
  const needsLine = unfinished.length === 0 && serialOf({ key, changes }) >= serialSteps.lockOutMin
  return { key, changes: unfinished, line: needsLine ? changes.at(-1) : undefined }
}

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
 * A stored serial may come from a clock, and `lockOutMin` is above all of those.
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
 * How a key fits into a host's key history:
 * - `next`: it replaces the host's current key.
 * - `later`: it comes after rotations that the host has missed.
 * - `applied`: it is the host's latest change.
 * - `earlier`: the host applied it before its latest change.
 * - `winning-rival`, `losing-rival`: it is concurrent with the host's latest change.
 * - `conflicting-rival`: it is concurrent with the host's latest change, and the two lock out different nodes.
 * - `foreign`: it belongs to another cluster, is older than the host's key, or has missed a lock-out.
 */
export type KeyClassification =
  | 'next'
  | 'later'
  | 'applied'
  | 'earlier'
  | 'winning-rival'
  | 'losing-rival'
  | 'conflicting-rival'
  | 'foreign'

export const isTaken = (classification: KeyClassification): boolean =>
  ['next', 'later', 'winning-rival'].includes(classification)

/**
 * Decides about every key that a host is offered. `self` is the host's node id, or undefined if the host must not rely
 * on a roster.
 */
export function classifyKey(offer: KeyOffer, history: KeyState, self?: NodeId): KeyClassification {
  if (offer.key === history.key) return 'applied'
  if (offer.changes.some(({ former }) => former === history.key)) return 'next'
  if (history.changes.some(({ former }) => former === offer.key)) return 'earlier'
  const line = lineOf(offer)
  if (line) return classifyLine(line, history, self)
  // A bare key has no roster, so it admits only the hosts to which the operator has given it.
  return isNewerKey(clusterKeyFromHex(offer.key), clusterKeyFromHex(history.key))
    ? 'later'
    : 'foreign'
}

export const lineOf = ({ line, changes }: KeyOffer): ClusterKeyChange | undefined =>
  line ?? changes.at(-1)

function classifyLine(
  change: ClusterKeyChange,
  history: KeyState,
  self: NodeId | undefined,
): KeyClassification {
  const { key, changes } = history
  if (replaces(change, key)) return 'next'
  const latest = changes.at(-1)
  if (latest && changes.some(({ former }) => replaces(change, former))) {
    const isWeaker = readmitsNode(change, history)
    const isStronger = change.lockedOut.some((node) => keeps(latest, node))
    if (isWeaker) return isStronger ? 'conflicting-rival' : 'losing-rival'
    if (missesSkippedLockOut(change, history)) return 'foreign'
    const order = change.serial - latest.serial || (change.key > key ? 1 : -1)
    return isStronger || order > 0 ? 'winning-rival' : 'losing-rival'
  }
  // A host that was itself out of date can print a line with a high serial, whose roster has nodes that were locked
  // out meanwhile. So no lock-out may lie between the key that the line has replaced and this host's key.
  const serial = serialOf(history)
  const isLater =
    change.serial > serial &&
    !hasLockOutBetween(change.base ?? change.serial, serial) &&
    !readmitsNode(change, history)
  const isSameCluster =
    clusterKeyFromHex(change.key).lineage === clusterKeyFromHex(key).lineage ||
    (self !== undefined && keeps(change, self))
  return isLater && isSameCluster ? 'later' : 'foreign'
}

const hasLockOutBetween = (earlierSerial: number, laterSerial: number): boolean =>
  laterSerial - earlierSerial >= serialSteps.perLockedOutNode

/** True if the change predates a lock-out whose line this host has skipped. The host may not know whom that names. */
const missesSkippedLockOut = (change: ClusterKeyChange, { changes }: KeyHistory): boolean =>
  changes.some(
    ({ former, base = 0 }) =>
      hasLockOutBetween(clusterKeyFromHex(former).serial, base) &&
      hasLockOutBetween(change.base ?? change.serial, base),
  )

/** True if the change would admit a node that this host has locked out. */
function readmitsNode(change: ClusterKeyChange, { changes, lockedOut = [] }: KeyState): boolean {
  const latest = changes.at(-1)
  return [
    ...changes.flatMap((each) => each.lockedOut),
    ...lockedOut.map(({ node }) => node as NodeId),
  ].some((node) => keeps(change, node) && !(latest && keeps(latest, node)))
}

const replaces = (change: ClusterKeyChange, key: string): boolean =>
  change.replaces.includes(clusterKeyFromHex(key).id)

const keeps = ({ key, roster }: ClusterKeyChange, node: NodeId): boolean =>
  roster.includes(keyedHashOfNodeId(clusterKeyFromHex(key), node))

/** Returns the history of a host that takes an invitation's key. */
export function applyInvitation(history: KeyHistory, offer: KeyOffer): KeyHistory {
  const line = lineOf(offer)
  // Keep a finished rotation's line, to pass it on. Keep a losing rotation's key, which other hosts may have too.
  if (line && (offer.line || classifyKey(offer, history) === 'winning-rival'))
    return applyKeyChange(history, line, undefined)
  return { key: offer.key, changes: offer.changes }
}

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
