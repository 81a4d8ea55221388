/**
 * Changes the cluster's shared key while the cluster runs. This is also how a compromised host is locked out.
 *
 * The operator gives each host the new key and a roster of the legitimate members. Each node publishes proof of which
 * keys it has, and key-admission.ts decides whom that admits. So a compromised host cannot return under a new identity,
 * through a host that has not switched yet, or from a backup.
 *
 * A host stops accepting the old key once every node on the roster has switched, left, or been evicted by the
 * operator.
 */

import type { OwnRecord } from '../records/own-record.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import {
  type NodeId,
  type NodeRecord,
  type RecordOrTombstone,
  recordLimits,
  recordUnlessTombstone,
} from '../records/record.ts'
import type { RecordChange } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Timer } from '../step/timer.ts'
import type { Problem } from '../vocabulary/note.ts'
import { isOnRoster, KeyAdmission, provesKey } from './key-admission.ts'
import { KeyGate, type KeyGateDeps } from './key-gate.ts'
import {
  type KeyRotationSpec,
  type Keyring,
  keyedHashOfNodeId,
  type NodeAwaitingNewKey,
} from './keyring.ts'

/**
 * During a key rotation, only existing members and nodes with the new key are admitted. The restriction lasts this
 * long after the last node has switched keys, to allow for node records that are still in transit.
 */
const rosterLingerMs = 60_000
/**
 * How long most members must have finished a rotation before this node follows them, although it knows nodes without
 * the new key. The records with which those nodes have switched may still be on their way.
 */
const followMajorityAfterMs = 30_000

export interface KeyRotationDeps extends KeyGateDeps {
  readonly own: OwnRecord
  /** Schedules a non-urgent publication of this node's record. */
  publishLater(): void
}

export class KeyRotation {
  readonly gate: KeyGate
  readonly #context: AgentContext
  readonly #deps: KeyRotationDeps
  readonly #lingerTimer: Timer
  readonly #majorityTimer: Timer
  /** The cluster key and the rotations that led to it. Undefined if the cluster has no key. */
  #keyring: Keyring | undefined
  #sharedKeyId = ''
  /**
   * The members that the latest key rotation is still waiting for, because they have not switched to the new key.
   * Indexed by `keyedHashOfNodeId`.
   */
  #awaitedMembers = new Map<string, NodeAwaitingNewKey>()
  /** The nodes whose records do not yet prove that they have the new key. */
  readonly #nodesWithoutNewKey = new Set<NodeId>()
  /** The nodes whose key is newer than this node's key. */
  readonly #nodesWithNewerKey = new Set<NodeId>()
  /** The nodes that have the new key and no longer accept the old key. */
  readonly #nodesDoneRotating = new Set<NodeId>()

  constructor(context: AgentContext, deps: KeyRotationDeps) {
    this.#context = context
    this.#deps = deps
    this.#lingerTimer = context.createTimer('roster', () => this.#endLinger())
    this.#majorityTimer = context.createTimer('rotation', () => this.#followMajority())
    const { keyring } = context.config
    const { rotation: stored } = deps.store.stored
    this.gate = new KeyGate(context, deps)
    this.#sharedKeyId = stored?.sharedKeyId ?? ''
    if (keyring) this.#applyKeyring(keyring)
    if (stored && stored.keyId === keyring?.key.id)
      this.#awaitedMembers = indexByTag(stored.awaited)
  }

  /** The ids of the cluster keys that this node accepts, newest first. */
  get keyIds(): string[] {
    return this.gate.admission?.keys.map(({ id }) => id) ?? []
  }

  /** The progress of the key rotation, which is saved to disk so that it survives a restart. */
  get progressToStore(): Pick<OwnStateStore['stored'], 'rotation'> {
    const { rotation: stored } = this.#deps.store.stored
    if (this.gate.isKeyRestored && stored) return { rotation: stored }
    if (!this.#keyring || !this.gate.admission?.isKeyFromRotation) return {}
    const { id: keyId, lineage, serial } = this.#keyring.key
    return {
      rotation: {
        keyId,
        sharedKeyId: this.#sharedKeyId,
        awaited: [...this.#awaitedMembers.values()],
        newest: { lineage, serial },
        lockedOut: this.gate.lockedOut.nodes,
      },
    }
  }

  /** True if a key rotation lists this node as an existing member of the cluster. */
  get wasOnRoster(): boolean {
    const { rotations = [] } = this.#keyring ?? {}
    return rotations.some((rotation) => isOnRoster(rotation, this.#context.config.self))
  }

  get hasRotated(): boolean {
    return (this.#keyring?.rotations.length ?? 0) > 0
  }

  /** Switches to the keyring that the operator has written, and removes the nodes that it locks out. */
  switchTo(keyring: Keyring): void {
    const formerKeyId = this.#keyring?.key.id ?? ''
    if (keyring.key.id === formerKeyId) return
    this.gate.isKeyRestored = false
    const admission = this.#applyKeyring(keyring)
    this.#context.note({ code: 'key-switched' })
    this.gate.expelLockedOutNodes(admission.accepts(formerKeyId) ? 'accepted' : 'retired')
    for (const { body } of this.#deps.records.entries())
      this.#updateNodeKeyStatus(body.origin, body)
    this.retireUnneededKeys()
    this.#deps.store.markChanged()
    this.#context.wake('record')
  }

  handleRecordChange({ node, after }: RecordChange): void {
    this.gate.handleRecordChange(node, recordUnlessTombstone(after))
    this.#updateNodeKeyStatus(node, after?.body)
    this.retireUnneededKeys()
  }

  /**
   * True if `node` uses a different cluster key than this node, as happens during a key rotation. Its records may then
   * differ from ours, because switching to a new key can drop members.
   */
  usesDifferentKey(node: NodeId): boolean {
    return this.#nodesWithoutNewKey.has(node) || this.#nodesWithNewerKey.has(node)
  }

  /**
   * Lets a key rotation finish without a node that the operator has evicted. Do not call this for automatic evictions:
   * the host may just be offline, and would be locked out once the rotation finishes.
   */
  stopAwaiting(node: NodeId): void {
    if (this.#keyring) this.#removeAwaited(keyedHashOfNodeId(this.#keyring.key, node))
  }

  /**
   * Lets a key rotation finish without a node whose record we do not have. Returns false if no such node matches
   * `idOrName`.
   */
  stopAwaitingAbsent(idOrName: string): boolean {
    const found = this.#absentAwaitedNodes.filter(
      ({ id, name }) => idOrName === id || idOrName === name,
    )
    for (const { tag, id, name } of found) {
      this.#removeAwaited(tag)
      if (id !== placeholderForUnseenNode(tag).id) this.gate.lockedOut.add({ node: id, name })
    }
    this.retireUnneededKeys()
    return found.length > 0
  }

  /** Retires the old keys once no node needs them. */
  retireUnneededKeys(): void {
    if (this.#unfinishedRotations.length === 0) return
    if (this.#nodesWithoutNewKey.size > 0) {
      if (this.#hasMajorityFinished) this.#majorityTimer.dueIn(followMajorityAfterMs)
      else this.#majorityTimer.dueAt(Number.POSITIVE_INFINITY)
      return
    }
    // Wait for the members that we have no record of (`#awaitedMembers`), unless another node has already finished the
    // key rotation. A node finishes only after every member has switched keys.
    const hasAnotherNodeFinished = this.#nodesDoneRotating.size > 0 && this.#context.isInSync
    if (this.#awaitedMembers.size === 0 || hasAnotherNodeFinished) this.#finishRotations()
  }

  problems(): Problem[] {
    const namesOf = (nodes: Iterable<NodeId>) =>
      [...nodes].map((node) => this.#deps.records.nameOf(node)).sort()
    const problems: Problem[] = []
    if (this.gate.isKeyRestored) problems.push({ code: 'key-restored' })
    if (this.#nodesWithNewerKey.size > 0)
      problems.push({ code: 'key-outdated', nodes: namesOf(this.#nodesWithNewerKey) })
    if (this.#unfinishedRotations.length === 0) return problems
    const absent = this.#absentAwaitedNodes.map(({ id, name }) => ({ id, name }))
    return [...problems, { code: 'key-rotating', nodes: namesOf(this.#nodesWithoutNewKey), absent }]
  }

  /** The nodes that have not switched to the new cluster key, and for which we have no record. */
  get #absentAwaitedNodes(): NodeAwaitingNewKey[] {
    if (!this.#keyring) return []
    const { key } = this.#keyring
    const present = new Set(
      [...this.#nodesWithoutNewKey].map((node) => keyedHashOfNodeId(key, node)),
    )
    return [...this.#awaitedMembers.values()].filter(({ tag }) => !present.has(tag))
  }

  get #unfinishedRotations(): readonly KeyRotationSpec[] {
    return this.gate.admission?.stage.unfinished ?? []
  }

  /**
   * True if most other nodes have finished the rotation. Only nodes on the roster count as finished, so a compromised
   * member cannot add votes during the rotation.
   */
  get #hasMajorityFinished(): boolean {
    const latest = this.#unfinishedRotations.at(-1)
    const half = (this.#deps.records.size - 1) / 2
    if (!latest || !this.#context.isInSync || this.#nodesDoneRotating.size <= half) return false
    return [...this.#nodesDoneRotating].filter((node) => isOnRoster(latest, node)).length > half
  }

  /**
   * Finishes a rotation that the cluster has finished without some of the nodes that this node knows. The operator has
   * evicted those nodes, and they have come back with this node's restored state.
   */
  #followMajority(): void {
    if (!this.#hasMajorityFinished) return
    this.#finishRotations()
    this.gate.expelLockedOutNodes('retired')
  }

  #finishRotations(): void {
    if (!this.#keyring) return
    this.#sharedKeyId = this.#keyring.key.id
    const enforced = this.#unfinishedRotations
    this.gate.admission = new KeyAdmission(this.#keyring, { unfinished: [], enforced })
    this.#awaitedMembers.clear()
    for (const { body } of this.#deps.records.entries())
      if (
        body.kind === 'tombstone' &&
        body.byOperator &&
        !provesKey(body.ended.body, this.#keyring.key)
      )
        this.gate.lockedOut.add({ node: body.origin, name: body.ended.body.name })
    this.#updateOwnKeyProofs()
    this.#lingerTimer.dueIn(rosterLingerMs)
    this.#majorityTimer.dueAt(Number.POSITIVE_INFINITY)
    this.#context.note({ code: 'key-retired' })
    this.#deps.store.markChanged()
    this.#deps.publishLater()
  }

  #endLinger(): void {
    const unfinished = this.#unfinishedRotations
    if (this.#keyring)
      this.gate.admission = new KeyAdmission(this.#keyring, { unfinished, enforced: unfinished })
  }

  #applyKeyring(keyring: Keyring): KeyAdmission {
    const { key, rotations } = keyring
    const lastFinished = rotations.findLastIndex((each) => each.key.id === this.#sharedKeyId)
    const unfinished = this.gate.isKeyRestored ? [] : rotations.slice(lastFinished + 1)
    this.#keyring = keyring
    this.gate.admission = new KeyAdmission(keyring, { unfinished, enforced: unfinished })
    this.#nodesDoneRotating.clear()
    this.#awaitedMembers = indexByTag(
      [...(unfinished.at(-1)?.roster ?? [])].map(placeholderForUnseenNode),
    )
    // Do not wait for this node itself. Do not wait for locked-out nodes either, because they will never switch to the
    // new key.
    const lockedOut = unfinished.flatMap((rotation) => rotation.lockedOut)
    for (const node of [this.#context.config.self, ...lockedOut])
      this.#awaitedMembers.delete(keyedHashOfNodeId(key, node))
    for (const node of lockedOut)
      if (!this.#deps.records.record(node)) this.gate.lockedOut.add({ node, name: '' })
    this.#updateOwnKeyProofs()
    return this.gate.admission
  }

  #updateOwnKeyProofs(): void {
    const proofs = (this.gate.admission?.keys ?? [])
      .slice(0, recordLimits.keyProofs)
      .map((key) => key.proofFor(this.#context.config.self))
    this.#deps.own.keys = { serial: this.#serial, proofs }
  }

  get #serial(): number {
    return this.#keyring?.rotations.at(-1)?.serial ?? 0
  }

  /** Updates which cluster keys a node is known to have, from its latest record or tombstone. */
  #updateNodeKeyStatus(node: NodeId, body: RecordOrTombstone | undefined): void {
    if (!this.#keyring || node === this.#context.config.self) return
    for (const nodes of [
      this.#nodesWithoutNewKey,
      this.#nodesWithNewerKey,
      this.#nodesDoneRotating,
    ])
      nodes.delete(node)
    if (body?.kind === 'record' && this.#hasNewerKey(body)) this.#nodesWithNewerKey.add(node)
    if (!body || this.#unfinishedRotations.length === 0) return
    const { key } = this.#keyring
    const tag = keyedHashOfNodeId(key, node)
    if (body.kind === 'tombstone') {
      const ended = body.ended.body
      const isReinstalled =
        this.#deps.records.findAddressTakeover(ended)?.record.name === ended.name
      const isGoneForGood = body.reason === 'left' || body.byOperator || isReinstalled
      if (isGoneForGood || provesKey(ended, key)) this.#removeAwaited(tag)
    } else if (provesKey(body, key)) {
      this.#removeAwaited(tag)
      if (body.keys?.serial && body.keys.proofs.length === 1) this.#nodesDoneRotating.add(node)
    } else {
      this.#nodesWithoutNewKey.add(node)
      if (this.#awaitedMembers.get(tag)?.name === body.name) return
      this.#awaitedMembers.set(tag, { tag, id: node, name: body.name })
      this.#deps.store.markChanged()
    }
  }

  #removeAwaited(tag: string): void {
    if (this.#awaitedMembers.delete(tag)) this.#deps.store.markChanged()
  }

  /**
   * True if `record` shows that its node has a newer cluster key than ours. The key may come from a later key
   * rotation, or from a concurrent rotation that supersedes ours.
   */
  #hasNewerKey(record: NodeRecord): boolean {
    const { origin, keys } = record
    if (!this.#keyring || !keys || keys.proofs.length < 2) return false
    const { key, rotations } = this.#keyring
    if (keys.proofs[0] === key.proofFor(origin)) return false
    if (provesKey(record, key)) return true
    return (
      keys.serial > this.#serial &&
      rotations.some(({ previousKey }) => provesKey(record, previousKey))
    )
  }
}

const placeholderForUnseenNode = (tag: string): NodeAwaitingNewKey => ({
  tag,
  id: `unseen-${tag}`,
  name: `unseen-${tag}`,
})

const indexByTag = (nodes: readonly NodeAwaitingNewKey[]): Map<string, NodeAwaitingNewKey> =>
  new Map(nodes.map((node) => [node.tag, node]))
