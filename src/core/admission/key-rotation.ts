/**
 * Changes the cluster's shared key while the cluster runs. This is also how a compromised host is locked out.
 *
 * The operator gives each host the new key and a roster of the legitimate members. Each node publishes proof of which
 * keys it has. A host with the new key admits a node only if that node has the new key too, or is on the roster. The
 * rule applies to gossiped records as well as connections. So a compromised host cannot return under a new identity,
 * or through a host that has not switched yet.
 *
 * A host stops accepting the old key once every node on the roster has switched, left, or been evicted by the
 * operator.
 */

import type { Problem } from '../note.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { OwnStateStore } from '../records/own-state.ts'
import type { ConnectedPeers } from '../records/peers.ts'
import {
  type NodeId,
  type NodeRecord,
  type RecordOrTombstone,
  recordLimits,
} from '../records/record.ts'
import type { RecordDiskCache } from '../records/record-cache.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import {
  type ClusterKey,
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

export interface KeyRotationDeps {
  readonly records: RecordMap
  readonly cache: RecordDiskCache
  readonly peers: ConnectedPeers
  readonly own: OwnRecord
  readonly store: OwnStateStore
  /** Schedules a non-urgent publication of this node's record. */
  publishLater(): void
  /** Called after a key rotation has removed nodes from the cluster. */
  onNodesExpelled(): void
}

export class KeyRotation {
  readonly #context: AgentContext
  readonly #deps: KeyRotationDeps
  readonly #lingerTimer: Timer
  /** The cluster key and the rotations that led to it. Undefined if the cluster has no key. */
  #keyring: Keyring | undefined
  #sharedKeyId = ''
  /** The key rotations whose old keys are still accepted, oldest first. */
  #unfinishedRotations: readonly KeyRotationSpec[] = []
  /** The key rotations that currently restrict admission. Each lists the nodes that were members when it began. */
  #enforcedRotations: readonly KeyRotationSpec[] = []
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
  /** The id of the key with which each peer connected. */
  readonly #keyIdByPeer = new Map<NodeId, string>()

  constructor(context: AgentContext, deps: KeyRotationDeps) {
    this.#context = context
    this.#deps = deps
    this.#lingerTimer = context.createTimer('roster', () => {
      this.#enforcedRotations = this.#unfinishedRotations
    })
    const { keyring } = context.config
    const stored = deps.store.stored.rotation
    this.#sharedKeyId = stored?.sharedKeyId ?? ''
    if (keyring) this.#applyKeyring(keyring)
    if (stored && stored.keyId === keyring?.key.id)
      this.#awaitedMembers = indexByTag(stored.awaited)
  }

  /** The ids of the cluster keys that this node accepts, newest first. */
  get keyIds(): string[] {
    return this.#acceptedKeys.map(({ id }) => id)
  }

  /** The progress of the key rotation, which is saved to disk so that it survives a restart. */
  get progressToStore(): Pick<OwnStateStore['stored'], 'rotation'> {
    if (!this.#keyring?.rotations.length) return {}
    const keyId = this.#keyring.key.id
    return {
      rotation: {
        keyId,
        sharedKeyId: this.#sharedKeyId,
        awaited: [...this.#awaitedMembers.values()],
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
    if (keyring.key.id === this.#keyring?.key.id) return
    const { records, peers, cache, store, onNodesExpelled } = this.#deps
    const { config, now } = this.#context
    this.#applyKeyring(keyring)
    this.#context.note({ code: 'key-switched' })
    for (const { entry, remainMs } of records.allEntriesWithTtl(now)) {
      const { body } = entry
      if (body.origin === config.self || !this.isEntryLockedOut(body, remainMs)) continue
      records.forget(body.origin)
      if (body.kind === 'record')
        this.#context.note({ code: 'node-locked-out', node: body.origin, name: body.name })
    }
    for (const peer of peers.ids()) this.#disconnectIfRefused(peer)
    for (const { body } of records.entries()) this.#updateNodeKeyStatus(body.origin, body)
    this.retireUnneededKeys()
    store.markChanged()
    cache.storeSoon(0)
    onNodesExpelled()
    this.#context.wake('record')
  }

  /**
   * True if another node's record or tombstone must be rejected because a key rotation has locked out its author.
   * `remainMs` is the entry's remaining lifetime, which is 0 for an expired tombstone.
   */
  isEntryLockedOut(body: RecordOrTombstone, remainMs: Millis): boolean {
    if (!this.hasRotated) return false
    if (body.kind === 'record') return !this.#admitsRecord(body)
    // Check the author only if the tombstone evicts a current member. Accept every other tombstone, because all nodes
    // need the same tombstones to agree on which prefixes are free.
    if (body.reason === 'left' || remainMs <= 0 || !this.#admitsRecord(body.ended.body))
      return false
    const { author } = body
    const isKnown = author === this.#context.config.self || this.#deps.records.record(author)
    return !isKnown && !this.#admits(author, () => false)
  }

  /** True if `peer` may connect using the cluster key identified by `keyId`. */
  admitsPeer(peer: NodeId, keyId: string): boolean {
    if (!this.hasRotated || this.#deps.records.record(peer)) return true
    return this.#admits(peer, ({ id }) => id === keyId)
  }

  handleConnect(peer: NodeId, keyId = ''): void {
    this.#keyIdByPeer.set(peer, keyId)
    // Check the peer again, because this node may have switched keys during the handshake.
    this.#disconnectIfRefused(peer)
  }

  handleDisconnect(peer: NodeId): void {
    this.#keyIdByPeer.delete(peer)
  }

  handleRecordChange({ node, after }: RecordChange): void {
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
    for (const { tag } of found) this.#removeAwaited(tag)
    this.retireUnneededKeys()
    return found.length > 0
  }

  /** Retires the old keys once no node needs them. */
  retireUnneededKeys(): void {
    if (
      !this.#keyring ||
      this.#unfinishedRotations.length === 0 ||
      this.#nodesWithoutNewKey.size > 0
    )
      return
    // Wait for the members that we have no record of (`#awaitedMembers`), unless another node has already finished the
    // key rotation. A node finishes only after every member has switched keys.
    const hasAnotherNodeFinished = this.#nodesDoneRotating.size > 0 && this.#context.isInSync
    if (this.#awaitedMembers.size > 0 && !hasAnotherNodeFinished) return
    this.#sharedKeyId = this.#keyring.key.id
    this.#unfinishedRotations = []
    this.#awaitedMembers.clear()
    this.#updateOwnKeyProofs()
    this.#lingerTimer.dueIn(rosterLingerMs)
    this.#context.note({ code: 'key-retired' })
    this.#deps.store.markChanged()
    this.#deps.publishLater()
  }

  problems(): Problem[] {
    const namesOf = (nodes: Iterable<NodeId>) =>
      [...nodes].map((node) => this.#deps.records.nameOf(node)).sort()
    const problems: Problem[] = []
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

  /** The current key and the old keys that are still accepted, newest first. */
  get #acceptedKeys(): ClusterKey[] {
    if (!this.#keyring) return []
    return [
      this.#keyring.key,
      ...this.#unfinishedRotations.map(({ previousKey }) => previousKey).reverse(),
    ]
  }

  #applyKeyring(keyring: Keyring): void {
    const { key, rotations } = keyring
    const lastFinished = rotations.findLastIndex((each) => each.key.id === this.#sharedKeyId)
    this.#keyring = keyring
    this.#nodesDoneRotating.clear()
    this.#unfinishedRotations = rotations.slice(lastFinished + 1)
    this.#enforcedRotations = this.#unfinishedRotations
    this.#awaitedMembers = indexByTag(
      [...(this.#unfinishedRotations.at(-1)?.roster ?? [])].map(placeholderForUnseenNode),
    )
    // Do not wait for this node itself. Do not wait for locked-out nodes either, because they will never switch to the
    // new key.
    const lockedOut = this.#unfinishedRotations.flatMap((rotation) => rotation.lockedOut)
    for (const node of [this.#context.config.self, ...lockedOut])
      this.#awaitedMembers.delete(keyedHashOfNodeId(key, node))
    this.#updateOwnKeyProofs()
  }

  #updateOwnKeyProofs(): void {
    const proofs = this.#acceptedKeys
      .slice(0, recordLimits.keyProofs)
      .map((key) => key.proofFor(this.#context.config.self))
    this.#deps.own.keys = { serial: this.#serial, proofs }
  }

  get #serial(): number {
    return this.#keyring?.rotations.at(-1)?.serial ?? 0
  }

  #admitsRecord(record: NodeRecord): boolean {
    return this.#admits(record.origin, (key) => provesKey(record, key))
  }

  /**
   * True unless a key rotation has locked the node out. To pass a rotation, the node must be on the rotation's member
   * list (the roster), or have a key at least as new as the rotation's key.
   */
  #admits(node: NodeId, hasKey: (key: ClusterKey) => boolean): boolean {
    for (const rotation of this.#keyring?.rotations.toReversed() ?? []) {
      if (hasKey(rotation.key)) return true
      if (rotation.lockedOut.includes(node)) return false
      if (this.#enforcedRotations.includes(rotation) && !isOnRoster(rotation, node)) return false
    }
    return true
  }

  #disconnectIfRefused(peer: NodeId): void {
    if (!this.admitsPeer(peer, this.#keyIdByPeer.get(peer) ?? ''))
      this.#context.emit({ type: 'disconnect', peer })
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
      if (body.reason === 'left' || isReinstalled || provesKey(ended, key)) this.#removeAwaited(tag)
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

const provesKey = ({ origin, keys }: NodeRecord, key: ClusterKey): boolean =>
  keys?.proofs.includes(key.proofFor(origin)) === true

const isOnRoster = ({ key, roster }: KeyRotationSpec, node: NodeId): boolean =>
  roster.has(keyedHashOfNodeId(key, node))
