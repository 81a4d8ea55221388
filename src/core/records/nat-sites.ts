/**
 * Works out from the node records which hosts can dial each other. A host behind NAT is called "hidden", and any other
 * host "open".
 */

import {
  type Address,
  compareAddresses,
  includesAddress,
  isLinkLocal,
  isPrivate,
} from '../ip/address.ts'
import { isSameNatSite, type NodeId, type NodeRecord } from './record.ts'
import type { RecordMap } from './record-map.ts'

type NetworkLocation = Pick<NodeRecord, 'nextHops' | 'paths' | 'nat'>

/** True if NAT separates the two hosts, so that they cannot use each other's private addresses. */
export function areSeparatedByNat(a: NetworkLocation, b: NetworkLocation): boolean {
  if (!a.nat) return b.nat !== undefined && areSeparatedByNat(b, a)
  // Two hosts with the same private address must be on different networks, even if they share a public address. An
  // example is two VMs that run on different laptops in one office.
  if (a.nextHops.some((hop) => !isLinkLocal(hop) && includesAddress(b.nextHops, hop))) return true
  return !isSameNatSite(a, b) && !includesAddress(ownAddressesOf(b), a.nat.outside)
}

/**
 * Guesses whether this host is behind NAT. Used when no peer has tested whether it can dial this host. NAT is assumed
 * if the host has only private IPv4 addresses although the cluster spans the internet. Returns the NAT's presumed
 * public address, or undefined.
 */
export function inferExternalAddress(
  here: NetworkLocation,
  all: readonly NetworkLocation[],
): Address | undefined {
  const publicOf = (host: NetworkLocation) =>
    ownAddressesOf(host).filter((one) => one.family === 4 && !isPrivate(one))
  if (publicOf(here).length > 0 || here.nextHops.every(({ family }) => family === 6))
    return undefined
  const publicNodeAddresses = all.filter(({ nat }) => !nat).flatMap(publicOf)
  // `isRemote` is true for a host that connects across the internet, from a NAT with a public address. If the NAT's
  // address also belongs to a cluster node, a peer must have observed the NAT (`isSeen`).
  const isRemote = ({ nat }: NetworkLocation) =>
    nat &&
    !isPrivate(nat.outside) &&
    (nat.isSeen || !includesAddress(publicNodeAddresses, nat.outside))
  return all.some(isRemote) ? publicNodeAddresses.sort(compareAddresses)[0] : undefined
}

const ownAddressesOf = ({ paths, nextHops }: NetworkLocation): Address[] => [
  ...(paths?.publicAddresses ?? []),
  ...nextHops,
]

export class NatSites {
  readonly #self: NodeId
  readonly #records: RecordMap
  readonly #nodesBehindNat = new Set<NodeId>()
  #rings: readonly (readonly NodeId[])[] | undefined

  constructor(self: NodeId, records: RecordMap) {
    this.#self = self
    this.#records = records
  }

  /**
   * Must be called when a node joins, leaves or changes its network location. Returns true if the change may affect
   * which nodes can dial each other.
   */
  handleLocationChange(node: NodeId): boolean {
    const is = this.#records.record(node)
    if (is?.nat) this.#nodesBehindNat.add(node)
    if (this.#nodesBehindNat.size === 0) return false
    if (!is?.nat) this.#nodesBehindNat.delete(node)
    this.#rings = undefined
    return true
  }

  isBehindNat(node: NodeId): boolean {
    return this.#nodesBehindNat.has(node)
  }

  get publicNodeCount(): number {
    return this.#records.members.length - this.#nodesBehindNat.size
  }

  /**
   * The sorted rings of node ids in which this node monitors its neighbours. A public node has a single ring. A node
   * behind NAT has two: a ring of public nodes, and a ring of the nodes that share its NAT.
   */
  get rings(): readonly (readonly NodeId[])[] {
    const { members } = this.#records
    if (!this.isBehindNat(this.#self)) return [members]
    this.#rings ??= [
      members.filter((node) => !this.isBehindNat(node)),
      members.filter((node) => this.isBehindNat(node) && this.canDial(node)),
    ]
    return this.#rings
  }

  /**
   * True if `from` should be able to dial `node`, so that a failed dial indicates a real failure. Two nodes behind NAT
   * must be on the same private network (equal `nat.site`). Comparing external addresses would not do, because several
   * private networks may share one.
   */
  canDial(node: NodeId, from = this.#self): boolean {
    if (!this.isBehindNat(node)) return true
    const [there, here] = this.#locationsOf(node, from)
    return !this.#hasNatBetween(node, from) && (!here.nat || here.nat.site === there.nat?.site)
  }

  /** True if this node can dial `node`, or `node` can dial this node. */
  canConnect(node: NodeId): boolean {
    return this.canDial(node) || this.canDial(this.#self, node)
  }

  /**
   * True if `from` might be able to dial `node`. More permissive than `canDial`, because two hosts learn that they are
   * behind the same NAT only by trying to connect.
   */
  mayDial(node: NodeId, from = this.#self): boolean {
    return !this.isBehindNat(node) || !this.#hasNatBetween(node, from)
  }

  mayConnect(node: NodeId): boolean {
    return this.mayDial(node) || this.mayDial(this.#self, node)
  }

  /** Filters a node's multiaddrs, dropping the ones that NAT makes unreachable from this host. */
  dialableAddresses(node: NodeId, addresses: readonly string[]): readonly string[] {
    if (!this.mayDial(node)) return []
    const mapped = this.#records.record(node)?.paths?.publicAddresses ?? []
    if (mapped.length === 0 || !this.#hasNatBetween(node, this.#self)) return addresses
    return addresses.filter((one) => mapped.some(({ text }) => one.includes(`/${text}/`)))
  }

  #hasNatBetween(...nodes: readonly [NodeId, NodeId]): boolean {
    const [a, b] = this.#locationsOf(...nodes)
    return a !== b && areSeparatedByNat(a, b)
  }

  /**
   * Returns the addresses and NAT state of `node` and `from`.
   *
   * Nodes behind the same NAT share a site number, which can change. If `node` still has a former site number of
   * `from`, the result gives both nodes the current number.
   */
  #locationsOf(
    ...nodes: readonly [node: NodeId, from: NodeId]
  ): [NetworkLocation, NetworkLocation] {
    const [there = unknownLocation, here = unknownLocation] = nodes.map((node) =>
      this.#records.record(node),
    )
    if (!there.nat || !here.nat?.former?.includes(there.nat.site)) return [there, here]
    return [{ ...there, nat: { ...there.nat, site: here.nat.site } }, here]
  }
}

/** A node without a record is assumed not to be behind NAT. */
const unknownLocation: NetworkLocation = { nextHops: [] }
