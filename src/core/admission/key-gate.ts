/** Keeps out the records and connections that the cluster key does not admit, and removes those that are in. */

import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import type { NodeId, NodeRecord, RecordOrTombstone } from '../records/record.ts'
import type { RecordDiskCache } from '../records/record-disk-cache.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import { type KeyAdmission, type KeyOfStoredRecords, provesKey } from './key-admission.ts'
import { isNewerKey } from './keyring.ts'
import { LockedOutList } from './locked-out-list.ts'

export interface KeyGateDeps {
  readonly records: RecordMap
  readonly cache: RecordDiskCache
  readonly peers: ConnectedPeers
  readonly store: OwnStateStore
  /** Called after a key rotation has removed nodes from the cluster. */
  onNodesExpelled(): void
}

export class KeyGate {
  /** Undefined if the cluster has no key. */
  admission: KeyAdmission | undefined
  /**
   * True if this node has used a newer key than its settings have, because they were restored from a backup. The node
   * then admits only the nodes that it knows, since the hosts that were locked out have the old key too.
   */
  isKeyRestored: boolean
  readonly lockedOut: LockedOutList
  readonly #context: AgentContext
  readonly #deps: KeyGateDeps
  /** The nodes whose records were stored under a key that the operator has replaced by hand, until they are back. */
  readonly #membersOfFormerKey = new Set<NodeId>()
  /** The id of the key with which each peer connected. */
  readonly #keyIdByPeer = new Map<NodeId, string>()

  constructor(context: AgentContext, deps: KeyGateDeps) {
    const { keyring } = context.config
    const newest = deps.store.stored.rotation?.newest
    this.#context = context
    this.#deps = deps
    this.lockedOut = new LockedOutList(deps.store)
    this.isKeyRestored =
      keyring !== undefined && newest !== undefined && isNewerKey(newest, keyring.key)
  }

  /**
   * True if a record or tombstone from the peer `from` must be ignored, because a key rotation has locked out its
   * author or that peer. `remainMs` is the entry's remaining lifetime, which is 0 for an expired tombstone.
   */
  refusesReceivedEntry(body: RecordOrTombstone, remainMs: Millis, from: NodeId): boolean {
    const admission = this.admission
    if (!admission) return false
    // Messages of a peer still arrive while its connection is being closed.
    if (this.#keyIdByPeer.has(from) && !this.#admitsConnectedPeer(from)) return true
    return this.#refusesEntry(body, remainMs, (record) => {
      const isKnown = this.#deps.records.record(record.origin) !== undefined
      if (this.isKeyRestored) return isKnown
      const isMember = isKnown || admission.accepts(this.#keyIdByPeer.get(record.origin) ?? '')
      return admission.admitsReceived(record, { isMember })
    })
  }

  /** Like `refusesReceivedEntry`, for an entry that an earlier run of the agent has stored. */
  refusesStoredEntry(body: RecordOrTombstone, remainMs: Millis): boolean {
    const admission = this.admission
    if (!admission || this.isKeyRestored) return false
    const isRefused = this.#refusesEntry(body, remainMs, (record) =>
      admission.admitsStored(record, this.#keyOfStoredRecords),
    )
    if (!isRefused || body.kind !== 'record') return isRefused
    if (admission.isKeyFromRotation) this.#listIfLockedOut(body)
    else this.#membersOfFormerKey.add(body.origin)
    return true
  }

  /**
   * True while the other hosts may be restarting with a key that the operator has replaced everywhere at once. Their
   * stored records admit nobody, but their routes must stay until they are back.
   */
  get awaitsMembersOfFormerKey(): boolean {
    return this.#membersOfFormerKey.size > 0
  }

  /** True if `peer` may connect using the cluster key identified by `keyId`, which is empty if it is not known. */
  admitsPeer(peer: NodeId, keyId: string): boolean {
    const admission = this.admission
    if (!admission || this.#deps.records.record(peer)) return true
    if (this.isKeyRestored || (keyId !== '' && !admission.accepts(keyId))) return false
    return admission.passesRosters(peer, ({ id }) => id === keyId)
  }

  handleConnect(peer: NodeId, keyId = ''): void {
    this.#keyIdByPeer.set(peer, keyId)
    // Check the peer again, because this node may have switched keys during the handshake.
    this.#disconnectIfRefused(peer)
  }

  handleDisconnect(peer: NodeId): void {
    this.#keyIdByPeer.delete(peer)
  }

  handleRecordChange(node: NodeId, record: NodeRecord | undefined): void {
    const key = this.#context.config.keyring?.key
    // A serial shows that the key comes from a rotation, which the members have followed already.
    if (key && this.#membersOfFormerKey.size > 0 && record?.keys?.serial && provesKey(record, key))
      this.#membersOfFormerKey.clear()
    this.#membersOfFormerKey.delete(node)
    if (record) this.lockedOut.remove(node)
  }

  /** Removes the records and connections that the current keys do not admit. */
  expelLockedOutNodes(storedUnder: KeyOfStoredRecords): void {
    const { records, peers, cache, onNodesExpelled } = this.#deps
    const { config, now } = this.#context
    const admits = (record: NodeRecord) => this.admission?.admitsStored(record, storedUnder) ?? true
    for (const { entry, remainMs } of records.allEntriesWithTtl(now)) {
      const { body } = entry
      if (body.origin === config.self || !this.#refusesEntry(body, remainMs, admits)) continue
      records.forget(body.origin)
      if (body.kind !== 'record') continue
      this.#listIfLockedOut(body)
      this.#context.note({ code: 'node-locked-out', node: body.origin, name: body.name })
    }
    for (const peer of peers.ids()) this.#disconnectIfRefused(peer)
    cache.storeSoon(0)
    onNodesExpelled()
  }

  /** A record that only lacks the proof of the key may be an old record of a member. */
  #listIfLockedOut({ origin: node, name }: NodeRecord): void {
    if (this.admission?.passesRosters(node, () => false) === false)
      this.lockedOut.add({ node, name })
  }

  #refusesEntry(
    body: RecordOrTombstone,
    remainMs: Millis,
    admits: (record: NodeRecord) => boolean,
  ): boolean {
    if (body.kind === 'record') return !admits(body)
    // Check the author only if the tombstone evicts a current member. Accept every other tombstone, because all nodes
    // need the same tombstones to agree on which prefixes are free.
    if (body.reason === 'left' || remainMs <= 0 || !admits(body.ended.body)) return false
    const { author } = body
    const isKnown = author === this.#context.config.self || this.#deps.records.record(author)
    return !isKnown && this.admission?.passesRosters(author, () => false) === false
  }

  get #keyOfStoredRecords(): KeyOfStoredRecords {
    const body = this.#deps.store.stored.entry?.body
    const former = body?.kind === 'tombstone' ? body.ended.body : body
    if (!former?.keys) return 'unknown'
    return this.admission?.isProvenBy(former) ? 'accepted' : 'retired'
  }

  #admitsConnectedPeer(peer: NodeId): boolean {
    return this.admitsPeer(peer, this.#keyIdByPeer.get(peer) ?? '')
  }

  #disconnectIfRefused(peer: NodeId): void {
    if (!this.#admitsConnectedPeer(peer)) this.#context.emit({ type: 'disconnect', peer })
  }
}
