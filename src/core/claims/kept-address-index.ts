/**
 * Decides which node owns individual addresses in a subnet that has changed hands. The former holder lists the
 * addresses that its containers still use (`kept`), and the new holder publishes the owner of each address (`awarded`).
 */

import { type Address, address } from '../ip/address.ts'
import { addressesIn, areAddressListsEqual, type PackedAddressList } from '../ip/address-list.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { AddressOwnershipDecision, NodeId, RecordOrTombstone } from '../records/record.ts'

/**
 * Two lists of container addresses from one node's record, after validation:
 * - `kept`: addresses that the node's containers still use, although the node has lost their subnet.
 * - `awarded`: contested addresses in the node's own subnet, with its decision on which node may use each.
 */
interface NodeAddressLists {
  readonly kept: readonly PackedAddressList[]
  readonly awarded: readonly AddressOwnershipDecision[]
}

/**
 * When a node loses a subnet, its containers can keep their addresses. This limits how many nodes may keep addresses
 * in that way; the nodes with the lowest ids win. The limit is cluster-wide, so a host cannot get around it by
 * creating many identities.
 */
const keepingNodesMax = 256

const emptyAddressLists: NodeAddressLists = { kept: [], awarded: [] }

export class AddressOwnerIndex {
  readonly #isPoolSubnet: (prefix: Prefix) => boolean
  /**
   * The two address lists that each node publishes, after validation:
   * - `kept`: addresses that the node's containers still use, although the node has lost their subnet.
   * - `awarded`: addresses that several nodes want, and for which the node has chosen a winner.
   */
  readonly #addressListsByNode = new Map<NodeId, NodeAddressLists>()
  /**
   * The nodes that may keep using container addresses from a subnet that they have lost. There are at most
   * `keepingNodesMax` of them, and only their addresses appear in `#usersByAddress`.
   */
  #nodesAllowedToKeep: ReadonlySet<NodeId> = new Set()
  /** For each address, the nodes that still use it although they have lost its subnet. */
  readonly #usersByAddress = new Map<string, Set<NodeId>>()
  /**
   * A subnet's owner decides which node may use each contested address in the subnet. This map holds those decisions:
   * address → deciding node → node that gets the address.
   */
  readonly #decisionsByAddress = new Map<string, Map<NodeId, NodeId>>()
  /**
   * Former subnet owners that have left or been evicted. An owner decides which node may use each contested address in
   * its subnet. Its decisions stay valid until another node takes the subnet over, so we must remember it.
   */
  readonly #departedOwners = new Set<NodeId>()

  /** `isPoolSubnet` returns true if a prefix is a subnet of one of this node's address pools. */
  constructor(isPoolSubnet: (prefix: Prefix) => boolean) {
    this.#isPoolSubnet = isPoolSubnet
  }

  get isEmpty(): boolean {
    return this.#addressListsByNode.size === 0
  }

  /**
   * Indexes two lists of addresses that the node `origin` publishes:
   * - `kept`: addresses that it still uses in subnets that it has lost.
   * - `awarded`: addresses for which it has chosen the owning node.
   *
   * If `body` is undefined, removes the node's entries. Returns the addresses whose owner may have changed.
   */
  update(origin: NodeId, body: RecordOrTombstone | undefined): Address[] {
    const before = this.#addressListsByNode.get(origin) ?? emptyAddressLists
    const assigned = body ? this.#validAddressListsOf(body) : emptyAddressLists
    const wasEnded = this.#departedOwners.has(origin)
    const isEnded = body?.kind === 'tombstone' && assigned.awarded.length > 0
    if (isEnded) this.#departedOwners.add(origin)
    else this.#departedOwners.delete(origin)
    if (areNodeListsEqual(before, assigned)) {
      return wasEnded === isEnded
        ? []
        : assigned.awarded.flatMap((award) => [...addressesIn(award)])
    }
    const touched = new Map<string, Address>()
    if (assigned.kept.length + assigned.awarded.length === 0)
      this.#addressListsByNode.delete(origin)
    else this.#addressListsByNode.set(origin, assigned)
    this.#updateDecisionIndex(origin, before.awarded, assigned.awarded, touched)
    this.#updateKeptIndex(origin, before, touched)
    return [...touched.values()]
  }

  *keptAddressesIn(
    subnet: Prefix,
  ): Generator<{ readonly address: Address; readonly node: NodeId }> {
    for (const node of this.#nodesAllowedToKeep) {
      for (const list of this.#addressListsByNode.get(node)?.kept ?? []) {
        if (list.prefix.text !== subnet.text) continue
        for (const each of addressesIn(list)) yield { address: each, node }
      }
    }
  }

  *awardedAddressesIn(
    subnet: Prefix,
    author: NodeId,
  ): Generator<{ readonly address: Address; readonly node: NodeId }> {
    for (const award of this.#addressListsByNode.get(author)?.awarded ?? []) {
      if (award.prefix.text !== subnet.text) continue
      for (const each of addressesIn(award)) yield { address: each, node: award.node }
    }
  }

  /**
   * Returns the node that may use the address, as decided by `holder`, the owner of the address's subnet. Undefined if
   * `holder` has published no decision.
   */
  ownerChosenBy({ text }: Pick<Address, 'text'>, holder: NodeId): NodeId | undefined {
    return this.#decisionsByAddress.get(text)?.get(holder)
  }

  /**
   * Returns the node that may use the address, as decided by a former owner of the address's subnet. Only owners that
   * are no longer in the cluster are considered.
   */
  ownerChosenByDeparted({ text }: Pick<Address, 'text'>): NodeId | undefined {
    const authors = [...(this.#decisionsByAddress.get(text)?.keys() ?? [])]
    const last = authors.filter((author) => this.#departedOwners.has(author)).sort()[0]
    return last && this.#decisionsByAddress.get(text)?.get(last)
  }

  /**
   * Decides where to route a single address after its subnet has passed to another node. Containers on several nodes
   * may still be using the address. The first rule that applies wins:
   * 1. The subnet's holder has awarded the address to one of those nodes. If the holder has left the cluster, its last
   *    award still counts.
   * 2. There is no live holder to decide, so the node with the lowest id gets the address.
   * 3. The holder has not decided yet, so each of those nodes routes the address to itself.
   */
  resolveOwner(
    prefix: Prefix,
    holder: NodeId | undefined,
    self: NodeId,
    isHolderGone = false,
  ): NodeId | undefined {
    if (this.isEmpty || prefix.first !== prefix.last) return undefined
    const kept = address(prefix.family, prefix.first)
    const nodes = this.#usersByAddress.get(kept.text)
    if (!nodes) return undefined
    const awardee =
      holder === undefined ? this.ownerChosenByDeparted(kept) : this.ownerChosenBy(kept, holder)
    if (awardee !== undefined && nodes.has(awardee)) return awardee
    if (holder === undefined || isHolderGone) return [...nodes].sort()[0]
    return awardee === undefined && nodes.has(self) ? self : undefined
  }

  /**
   * Returns the valid parts of two address lists in a record or tombstone:
   * - `kept`, the addresses that the node still uses in subnets that it has lost, must be inside our pools.
   * - `awarded`, the addresses whose owner the node has chosen, must be inside subnets that it claims.
   */
  #validAddressListsOf(body: RecordOrTombstone): NodeAddressLists {
    const record = body.kind === 'record' ? body : body.ended.body
    const claimed = new Set(record.claims.map(({ prefix }) => prefix.text))
    return {
      kept:
        body.kind === 'record'
          ? record.kept.filter(({ prefix }) => this.#isPoolSubnet(prefix))
          : [],
      awarded: record.awarded.filter(({ prefix }) => claimed.has(prefix.text)),
    }
  }

  #updateDecisionIndex(
    origin: NodeId,
    before: readonly AddressOwnershipDecision[],
    after: readonly AddressOwnershipDecision[],
    touched: Map<string, Address>,
  ): void {
    if (areOwnershipDecisionsEqual(before, after)) return
    for (const each of before.flatMap((award) => [...addressesIn(award)])) {
      touched.set(each.text, each)
      const authors = this.#decisionsByAddress.get(each.text)
      authors?.delete(origin)
      if (authors?.size === 0) this.#decisionsByAddress.delete(each.text)
    }
    for (const award of after) {
      for (const each of addressesIn(award)) {
        touched.set(each.text, each)
        const authors = this.#decisionsByAddress.get(each.text) ?? new Map<NodeId, NodeId>()
        this.#decisionsByAddress.set(each.text, authors.set(origin, award.node))
      }
    }
  }

  /**
   * Updates the index of kept addresses, which a node goes on using after it has lost their subnet. At most
   * `keepingNodesMax` nodes are indexed. Those with the lowest ids are chosen, so that the result does not depend on the
   * order in which records arrived.
   */
  #updateKeptIndex(origin: NodeId, before: NodeAddressLists, touched: Map<string, Address>): void {
    const keeping = [...this.#addressListsByNode].filter(([, { kept }]) => kept.length > 0)
    const nodes = keeping.map(([node]) => node).sort()
    const nodesAllowedToKeep = new Set(nodes.slice(0, keepingNodesMax))
    for (const node of this.#nodesAllowedToKeep) {
      if (nodesAllowedToKeep.has(node) && node !== origin) continue
      this.#updateAddressUsers(
        'drop',
        node,
        node === origin ? before.kept : (this.#addressListsByNode.get(node)?.kept ?? []),
        touched,
      )
    }
    for (const node of nodesAllowedToKeep) {
      if (this.#nodesAllowedToKeep.has(node) && node !== origin) continue
      this.#updateAddressUsers('put', node, this.#addressListsByNode.get(node)?.kept ?? [], touched)
    }
    this.#nodesAllowedToKeep = nodesAllowedToKeep
  }

  #updateAddressUsers(
    operation: 'put' | 'drop',
    node: NodeId,
    lists: readonly PackedAddressList[],
    touched: Map<string, Address>,
  ): void {
    for (const each of lists.flatMap((list) => [...addressesIn(list)])) {
      touched.set(each.text, each)
      const nodes = this.#usersByAddress.get(each.text) ?? new Set()
      if (operation === 'put') this.#usersByAddress.set(each.text, nodes.add(node))
      else if (nodes.delete(node) && nodes.size === 0) this.#usersByAddress.delete(each.text)
    }
  }
}

const areNodeListsEqual = (a: NodeAddressLists, b: NodeAddressLists): boolean =>
  areAddressListsEqual(a.kept, b.kept) && areOwnershipDecisionsEqual(a.awarded, b.awarded)

export const areOwnershipDecisionsEqual = (
  a: readonly AddressOwnershipDecision[],
  b: readonly AddressOwnershipDecision[],
): boolean => areAddressListsEqual(a, b) && a.every(({ node }, at) => node === b[at]?.node)
