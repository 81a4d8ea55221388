/** Answers the questions that the transport asks before it dials or accepts a peer. */

import type { AgentComponents } from './parts.ts'
import { fullMeshNodeLimit } from './records/peers.ts'
import type { NodeId } from './records/record.ts'

export interface TransportView {
  /** True if this node has an entry for `node`. Unknown nodes are dropped first whenever a limit is reached. */
  knows(node: NodeId): boolean
  /**
   * True if the node is a known member with an address that can be dialled. False if a different node now answers at
   * that address.
   */
  hasMember(node: NodeId): boolean
  /**
   * Returns the member that has this multiaddr, so that a seed need not be dialled again. Always undefined in a small
   * cluster, where extra dials do no harm.
   */
  memberAt(address: string): NodeId | undefined
  /** True for the address of a host in the inventory. */
  isListed(address: string): boolean
  /** True until this node knows the cluster. */
  joins(): boolean
  /** The ids of the cluster keys that work, newest first. */
  keyIds(): readonly string[]
  /** False for a peer that may not use the cluster key with this id. */
  admitsKey(peer: NodeId, keyId: string): boolean
  certificate(): Uint8Array | undefined
  /** Explains why a peer with this certificate is not admitted, or returns undefined. */
  refusal(peer: NodeId, certificate: Uint8Array): string | undefined
}

export function transportViewOf(parts: AgentComponents): TransportView {
  const { context, records, liveness, inventory, admission, rotation } = parts
  const addressesOf = (node: NodeId) => records.record(node)?.addresses ?? []
  const hasMember = (node: NodeId) =>
    addressesOf(node).length > 0 &&
    liveness.sites.canDial(node) &&
    liveness.of(node) !== 'displaced'
  const isOther = (node: NodeId) => node !== context.config.self && hasMember(node)
  return {
    knows: (node) => records.get(node) !== undefined,
    hasMember,
    memberAt: (address) =>
      records.size > fullMeshNodeLimit
        ? records.members.find((node) => addressesOf(node).includes(address) && isOther(node))
        : undefined,
    isListed: (address) => inventory.hasAddress(address),
    joins: () => !context.isInSync,
    keyIds: () => rotation.keyIds,
    admitsKey: (peer, keyId) => rotation.admitsPeer(peer, keyId),
    certificate: () => admission.trust.certificate,
    refusal: (peer, certificate) => admission.refusalOf(peer, certificate),
  }
}
