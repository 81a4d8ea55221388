/**
 * Tracks single addresses in a subnet that has changed owner. The previous owner publishes the addresses that its
 * containers still use (`kept`). The new owner decides which node gets each of them (`awarded`).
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
 * How many nodes in the whole cluster may go on using addresses in subnets that they no longer own. This bounds the
 * state that an attacker with many node ids can create.
 */
const keepingNodesMax = 256

const emptyAddressLists: NodeAddressLists = { kept: [], awarded: [] }

export class AddressOwnerIndex {
  readonly #isPoolSubnet: (prefix: Prefix) => boolean
  /**
   * For each node, the addresses that it publishes after a subnet has changed owner:
   * - `kept`: addresses that the node's containers still use in a subnet that the node has lost.
   * - `awarded`: the node's decisions, as the new owner of a subnet, on who gets each kept address.
   */
  readonly #addressListsByNode = new Map<NodeId, NodeAddressLists>()
  /**
   * The nodes that may go on using addresses from their former subnets. There are at most `keepingNodesMax` of them.
   */
  #nodesAllowedToKeep: ReadonlySet<NodeId> = new Set()
  /** For each address, the previous owners of its subnet that still use it. */
  readonly #usersByAddress = new Map<string, Set<NodeId>>()
  /**
   * The assignments of each address: address → assigning node → assignee. An address can have several, because the
   * subnet's owner can change.
   */
  readonly #decisionsByAddress = new Map<string, Map<NodeId, NodeId>>()
  /**
   * Subnet owners that have left or been evicted. Their address assignments stay valid until the subnet has a new
   * owner.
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
   * Updates the index from a node's record, or removes the node if `body` is undefined. Returns the addresses whose
   * owner may have changed.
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

  /** Returns the node to which the subnet's owner (`holder`) has assigned the address, if any. */
  ownerChosenBy({ text }: Pick<Address, 'text'>, holder: NodeId): NodeId | undefined {
    return this.#decisionsByAddress.get(text)?.get(holder)
  }

  /** Returns the node that was assigned this address by a former subnet owner that has since left the cluster. */
  ownerChosenByDeparted({ text }: Pick<Address, 'text'>): NodeId | undefined {
    const authors = [...(this.#decisionsByAddress.get(text)?.keys() ?? [])]
    const last = authors.filter((author) => this.#departedOwners.has(author)).sort()[0]
    return last && this.#decisionsByAddress.get(text)?.get(last)
  }

  /**
   * Returns the node to route an address to, when a change of subnet owner may have left several nodes using the
   * address. The first matching rule applies:
   * 1. The subnet's owner has chosen a node: use the chosen node, even if the owner has since left.
   * 2. The subnet has no live owner: use the node with the lowest id.
   * 3. The owner has yet to choose: each node routes the address to its own container.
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
   * Returns a record's address lists without the invalid entries. Addresses in `kept` must be inside our pools, and
   * those in `awarded` must be inside the node's own subnets.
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
   * Updates the index of addresses that nodes still use in subnets that they no longer own. To bound its size, the
   * index covers only the `keepingNodesMax` nodes with the lowest ids. Choosing by id gives every host the same index.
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
