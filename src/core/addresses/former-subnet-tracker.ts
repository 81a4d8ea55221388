/**
 * Lets containers keep their addresses when their node loses its subnet to another node, as can happen when a network
 * partition heals.
 *
 * The old owner publishes the addresses that are still in use (`kept`). The new owner decides who gets each address,
 * publishes that decision (`awarded`), and does not allocate the addresses that it has given away. If several nodes
 * use an address, the order of priority is:
 * 1. the new owner itself, so nobody can take an address from it;
 * 2. the node that was given the address before;
 * 3. the node with the lowest id.
 *
 * The subnet now spans two hosts, so each bridge proxies ARP and NDP for the remote containers. All of this ends when
 * the old owner's last container in the subnet exits.
 */

import { areOwnershipDecisionsEqual } from '../claims/address-owner-index.ts'
import type { ClusterState } from '../claims/cluster-state.ts'
import type { SubnetClaimant } from '../claims/subnet-claimant.ts'
import type { RecordPublisher } from '../gossip/record-publisher.ts'
import type { Dataplane } from '../host/dataplane.ts'
import { type Address, compareAddresses } from '../ip/address.ts'
import {
  addressesIn,
  areAddressListsEqual,
  type PackedAddressList,
  packAddresses,
} from '../ip/address-list.ts'
import { containsAddress, overlaps, type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import { disabledNeighbourProxyConfig, type NeighbourProxyConfig } from '../kernel/route.ts'
import {
  type AddressOwnershipDecision,
  type NodeId,
  type NodeRecord,
  recordLimits,
} from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Ipam } from './ipam.ts'
import type { Lease } from './lease.ts'

/**
 * How long to delay publishing a change that is not urgent: one that only updates another host's proxy NDP entries.
 */
const deferredPublishMs = 5_000

export interface LeaseInFormerSubnet {
  readonly lease: Lease
  /**
   * Set if a container on another node has the same address, and that node won the conflict. Holds the winner's id.
   */
  readonly lostTo: NodeId | undefined
}

interface KeptAddresses {
  readonly leases: readonly LeaseInFormerSubnet[]
  /** The addresses in `leases`, packed for publishing in this node's record. */
  readonly packedLists: readonly PackedAddressList[]
}

/**
 * An address that a previous owner of this node's subnet still uses. `owner` is the node that gets to keep the
 * address.
 */
interface AssignedAddress {
  readonly address: Address
  readonly owner: NodeId
}

export interface FormerSubnetTrackerDeps {
  readonly cluster: ClusterState
  readonly ipam: Ipam
  readonly claimant: SubnetClaimant
  readonly dataplane: Dataplane
  readonly publisher: Pick<RecordPublisher, 'scheduleNonUrgentPublish'>
}

export class FormerSubnetTracker {
  readonly #context: AgentContext
  readonly #deps: FormerSubnetTrackerDeps
  /**
   * The addresses from former subnets that were in use before the agent restarted. This is the fallback if the lease
   * file is unreadable.
   */
  readonly #keptBeforeRestart: readonly PackedAddressList[]
  #kept: KeptAddresses = { leases: [], packedLists: [] }
  /**
   * The owner of each address in a subnet that this node took over while other nodes still had containers there. This
   * node chooses the owners and publishes them.
   */
  #ownershipDecisions: readonly AddressOwnershipDecision[]
  #nodesKeepingAddresses: ReadonlySet<NodeId> = new Set()
  /**
   * True if another node's record may have changed since the last flush, in the fields that track addresses in former
   * subnets (`kept` and `awarded`).
   */
  #haveRecordsChanged = true
  /** The value of `ipam.revision` at the last flush, used to detect changes to the leases. */
  #lastIpamRevision = -1

  constructor(
    context: AgentContext,
    deps: FormerSubnetTrackerDeps,
    previousRecord: Pick<NodeRecord, 'kept' | 'awarded'> | undefined,
  ) {
    this.#context = context
    this.#deps = deps
    this.#keptBeforeRestart = previousRecord?.kept ?? []
    this.#ownershipDecisions = previousRecord?.awarded ?? []
  }

  get leases(): readonly LeaseInFormerSubnet[] {
    return this.#kept.leases
  }

  get recordFields(): Pick<NodeRecord, 'kept' | 'awarded'> {
    return { kept: this.#kept.packedLists, awarded: this.#ownershipDecisions }
  }

  hasKeptAddressesIn(prefixes: readonly Prefix[]): boolean {
    const { leases } = this.#kept
    return leases.some(({ lease }) => prefixes.some((each) => overlaps(lease.subnet, each)))
  }

  markRecordsChanged(): void {
    this.#haveRecordsChanged = true
    this.#context.wake('keeping')
  }

  /**
   * Recomputes two lists, if any lease or node record has changed:
   * - `#kept`: addresses that local containers still use, although this node has lost their subnet.
   * - `#ownershipDecisions`: which node gets each address that other nodes still use in our subnets.
   */
  flush(): void {
    const { ipam, dataplane } = this.#deps
    const haveRecordsChanged = this.#haveRecordsChanged
    if (!haveRecordsChanged && this.#lastIpamRevision === ipam.revision) return
    const kept = this.#kept
    const awarded = this.#ownershipDecisions
    this.#haveRecordsChanged = false
    this.#lastIpamRevision = ipam.revision
    this.#updateKeptAddresses(haveRecordsChanged)
    this.#assignContestedAddresses()
    if (haveRecordsChanged || this.#kept !== kept || this.#ownershipDecisions !== awarded) {
      dataplane.resources.keepGatewaysFor(subnetsOf(this.#kept), this.#neighbourProxyConfig())
    }
  }

  /**
   * Recomputes which addresses local containers still use in subnets that this node no longer owns. Pass false for
   * `haveRecordsChanged` if only local leases have changed.
   */
  #updateKeptAddresses(haveRecordsChanged: boolean): void {
    const { ipam } = this.#deps
    const before = this.#kept
    // Without the lease file, we cannot tell which addresses are still in use. Keep publishing the list from before
    // the restart.
    if (ipam.isUnreadable) {
      this.#kept = { leases: [], packedLists: this.#keptBeforeRestart }
      return
    }
    const leasesInLostSubnets = this.#context.isMet('membership')
      ? ipam.leasesInLostSubnets(this.#claimedSubnets)
      : []
    if (leasesInLostSubnets.length + before.leases.length + before.packedLists.length === 0) return
    // Fast path: nothing has changed in this node's former subnets. Most lease changes are in the current subnet.
    if (!haveRecordsChanged && areSameLeases(leasesInLostSubnets, before.leases)) return
    const lists = packLeasesBySubnet(leasesInLostSubnets)
    const listed = new Set(lists.flatMap((list) => [...addressesIn(list)]).map(({ text }) => text))
    const leases = leasesInLostSubnets.map((lease) => ({
      lease,
      lostTo: this.#findNewOwner(lease, listed),
    }))
    this.#kept = {
      leases,
      packedLists: areAddressListsEqual(lists, before.packedLists) ? before.packedLists : lists,
    }
    if (this.#kept.packedLists !== before.packedLists) this.#context.wake('record')
    this.#reportChanges(before)
  }

  /**
   * For a lease in a subnet that this node has lost, returns the node that now owns the address. Returns undefined if
   * our container may keep the address.
   *
   * `publishedAddresses` holds the addresses that we have announced as still in use.
   */
  #findNewOwner({ address }: Lease, publishedAddresses: ReadonlySet<string>): NodeId | undefined {
    const { cluster } = this.#deps
    const { self } = this.#context.config
    const holder = cluster.holder(singleAddressPrefix(address))?.origin
    const keeper =
      holder === undefined
        ? cluster.keptAddressOwners.resolveOwner(singleAddressPrefix(address), holder, self)
        : (cluster.keptAddressOwners.ownerChosenBy(address, holder) ??
          (publishedAddresses.has(address.text) ? undefined : holder))
    return keeper === self ? undefined : keeper
  }

  #reportChanges(before: KeptAddresses): void {
    const context = this.#context
    const { leases } = this.#kept
    const known = new Set(before.leases.filter(isLost).map(({ lease }) => lease.address.text))
    for (const { lease, lostTo: node } of leases) {
      const address = lease.address.text
      if (node === undefined || known.has(address)) continue
      const name = this.#nameOf(node)
      context.note({ code: 'address-lost', address, ...lease.attachment, node, name })
    }
    const lost = leases.filter(isLost).length
    context.reportProblems(
      'addresses-lost',
      lost > 0 && { code: 'addresses-lost', addresses: lost },
    )
    const [first] = leases
    if (!first || before.leases.length > 0) return
    const holder = this.#deps.cluster.holder(singleAddressPrefix(first.lease.address))?.origin
    if (holder === context.config.self) return
    const prefix = first.lease.subnet.text
    const name = holder ? this.#nameOf(holder) : ''
    context.note({ code: 'addresses-kept', addresses: leases.length, prefix, name })
  }

  /**
   * Picks one owner for each address that other nodes' containers still use in a subnet that this node has taken over.
   * To prevent duplicates, the local allocator skips the addresses assigned to other nodes.
   */
  #assignContestedAddresses(): void {
    const { cluster, ipam } = this.#deps
    const { isInSync, config } = this.#context
    if (cluster.keptAddressOwners.isEmpty && this.#ownershipDecisions.length === 0) return
    const before = ownersByAddress(this.#ownershipDecisions)
    // While we are out of sync or cannot read the leases, make no new assignments, but keep honouring our earlier
    // assignments.
    if (!isInSync || ipam.isUnreadable)
      return ipam.allocator.excludeFromAllocation(this.#addressesAssignedToOthers())
    const awards: AddressOwnershipDecision[] = []
    const contested: AssignedAddress[] = []
    for (const prefix of this.#claimedSubnets) {
      const owned = this.#chooseOwnersIn(prefix, before)
      contested.push(...owned)
      awards.push(...this.#packOwnershipDecisions(prefix, owned, before))
    }
    const assignedToOthers = contested.filter(({ owner }) => owner !== config.self)
    ipam.allocator.excludeFromAllocation(assignedToOthers.map(({ address }) => address))
    const contents = awards.slice(0, recordLimits.awarded)
    if (areOwnershipDecisionsEqual(contents, this.#ownershipDecisions)) return
    this.#logAddressesKeptByOthers(assignedToOthers)
    const isUrgent = contested.some(({ address, owner }) => before.get(address.text) !== owner)
    this.#ownershipDecisions = contents
    // Publish at once if an address has changed owner, because the previous owner must stop using it. Other changes
    // can wait.
    if (isUrgent) this.#context.wake('record')
    else this.#deps.publisher.scheduleNonUrgentPublish(deferredPublishMs)
  }

  #addressesAssignedToOthers(): Address[] {
    const { self } = this.#context.config
    const others = this.#ownershipDecisions.filter(({ node }) => node !== self)
    return others.flatMap((award) => [...addressesIn(award)])
  }

  /**
   * Chooses an owner for each address that other nodes' containers still use in our subnet `prefix`. In order of
   * preference:
   * 1. this node, if one of its containers also has the address;
   * 2. the node that was chosen last time (`before`);
   * 3. the node with the lowest id.
   */
  #chooseOwnersIn(prefix: Prefix, before: ReadonlyMap<string, NodeId>): AssignedAddress[] {
    const { cluster, ipam, dataplane } = this.#deps
    const { host } = dataplane.router
    const { records, keptAddressOwners } = cluster
    const { self } = this.#context.config
    const keeping = new Map<string, { address: Address; nodes: NodeId[] }>()
    // Carry over the addresses that we assigned to nodes whose records have since disappeared. A node without a record
    // may still have running containers.
    for (const award of this.#ownershipDecisions) {
      if (award.prefix.text !== prefix.text || records.get(award.node)) continue
      for (const address of addressesIn(award)) {
        keeping.set(address.text, { address, nodes: [award.node] })
      }
    }
    for (const { address, node } of keptAddressOwners.keptAddressesIn(prefix)) {
      if (node === self || !records.record(node)) continue
      if (!isContainerAddress(address, prefix) || host.hasAddress(address)) continue
      const known = keeping.get(address.text)
      if (known) known.nodes.push(node)
      else keeping.set(address.text, { address, nodes: [node] })
    }
    return [...keeping.values()].flatMap(({ address, nodes }): AssignedAddress[] => {
      if (ipam.isTaken(address)) return [{ address, owner: self }]
      const former = before.get(address.text) ?? keptAddressOwners.ownerChosenByDeparted(address)
      const owner = former !== undefined && nodes.includes(former) ? former : nodes.sort()[0]
      return owner === undefined ? [] : [{ address, owner }]
    })
  }

  #packOwnershipDecisions(
    prefix: Prefix,
    owned: readonly AssignedAddress[],
    before: ReadonlyMap<string, NodeId>,
  ): AddressOwnershipDecision[] {
    if (owned.length === 0) return []
    const { self } = this.#context.config
    const sorted = [...owned].sort((a, b) => compareAddresses(a.address, b.address))
    const others = new Set(sorted.map(({ owner }) => owner))
    others.delete(self)
    let bytesLeft = Math.floor(recordLimits.awardedBytes / this.#claimedSubnets.length)
    const awards: AddressOwnershipDecision[] = []
    // Our record has limited space (`bytesLeft`) for listing other nodes' addresses. Give priority to the nodes that
    // are already listed.
    const known = new Set(before.values())
    const inOrder = [...others].sort(
      (a, b) => Number(known.has(b)) - Number(known.has(a)) || (a < b ? -1 : 1),
    )
    for (const [index, node] of [self, ...inOrder].entries()) {
      const bytesMax = known.has(node) ? bytesLeft : bytesLeft / (inOrder.length + 1 - index)
      const addresses = sorted.filter(({ owner }) => owner === node).map(({ address }) => address)
      // For IPv6, publish every address that this node uses in the subnet. The subnet's previous owner still has
      // containers there, and needs a proxy NDP entry for each of our addresses.
      const isAll = node === self && prefix.family === 6
      const list = isAll
        ? this.#deps.ipam.packAddressesInUse(prefix, bytesLeft / 2)
        : packAddresses(prefix, addresses, bytesMax)
      bytesLeft -= list.packed.length
      if (list.packed.length > 0) awards.push({ node, ...list })
    }
    return awards
  }

  /**
   * Logs each other node that still has containers in a subnet that we now own. Each node is logged once.
   * `keptByOthers` lists the containers' addresses.
   */
  #logAddressesKeptByOthers(keptByOthers: readonly AssignedAddress[]): void {
    const before = this.#nodesKeepingAddresses
    this.#nodesKeepingAddresses = new Set(keptByOthers.map(({ owner }) => owner))
    for (const node of this.#nodesKeepingAddresses) {
      if (before.has(node)) continue
      const addresses = keptByOthers.filter(({ owner }) => owner === node).length
      const name = this.#nameOf(node)
      this.#context.note({ code: 'addresses-left', addresses, node, name })
    }
  }

  /**
   * Returns the proxy ARP and NDP settings for the bridge.
   *
   * After a subnet changes owner, containers on two hosts may share the subnet, so each bridge must answer for the
   * other host's containers. Only IPv6 addresses are listed, because proxy ARP follows the routing table.
   */
  #neighbourProxyConfig(): NeighbourProxyConfig {
    const { cluster } = this.#deps
    const { self } = this.#context.config
    const subnets = subnetsOf(this.#kept)
    const given = this.#ownershipDecisions.filter(({ node }) => node !== self)
    if (subnets.length + this.#ownershipDecisions.length === 0) return disabledNeighbourProxyConfig
    const addresses = given
      .filter(({ prefix }) => prefix.family === 6)
      .flatMap((award) => [...addressesIn(award)])
    for (const subnet of subnets) {
      const holder = subnet.family === 6 ? cluster.holder(subnet)?.origin : undefined
      if (holder === undefined) continue
      for (const { address, node } of cluster.keptAddressOwners.awardedAddressesIn(
        subnet,
        holder,
      )) {
        if (node !== self) addresses.push(address)
      }
    }
    const arp = [...subnets, ...given.map(({ prefix }) => prefix)].some(
      ({ family }) => family === 4,
    )
    return { arp, neighbours: addresses.sort(compareAddresses) }
  }

  get #claimedSubnets(): Prefix[] {
    return this.#deps.claimant.claims.map(({ prefix }) => prefix)
  }

  #nameOf(node: NodeId): string {
    return this.#deps.cluster.records.nameOf(node)
  }
}

const areSameLeases = (leases: readonly Lease[], before: readonly LeaseInFormerSubnet[]): boolean =>
  leases.length === before.length && leases.every((lease, at) => lease === before[at]?.lease)

const isLost = ({ lostTo }: LeaseInFormerSubnet): boolean => lostTo !== undefined

function packLeasesBySubnet(leases: readonly Lease[]): PackedAddressList[] {
  const subnets = new Map(leases.map(({ subnet }) => [subnet.text, subnet]))
  const lists: PackedAddressList[] = []
  let room: number = recordLimits.keptBytes
  for (const subnet of [...subnets.values()].slice(0, recordLimits.kept)) {
    const inside = leases
      .map(({ address }) => address)
      .filter((each) => containsAddress(subnet, each))
    const list = packAddresses(subnet, inside, room)
    room -= list.packed.length
    lists.push(list)
  }
  return lists
}

function subnetsOf({ leases, packedLists }: KeptAddresses): Prefix[] {
  const all = [
    ...leases.map(({ lease }) => lease.subnet),
    ...packedLists.map(({ prefix }) => prefix),
  ]
  return [...new Map(all.map((subnet) => [subnet.text, subnet])).values()]
}

/** True unless the address is the subnet's network, gateway or broadcast address. */
const isContainerAddress = ({ value }: Address, { first, last, family }: Prefix): boolean =>
  value > first + 1n && (family === 6 || value < last)

function ownersByAddress(awards: readonly AddressOwnershipDecision[]): Map<string, NodeId> {
  const owners = new Map<string, NodeId>()
  for (const award of awards) {
    for (const { text } of addressesIn(award)) owners.set(text, award.node)
  }
  return owners
}
