/** Answers the questions that the transport asks before it dials or accepts a peer. */

import { fullMeshNodeLimit } from '../records/connected-peers.ts'
import type { NodeId } from '../records/record.ts'
import type { AgentComponents } from './components.ts'

export interface AgentViewForTransport {
  /**
   * True if this node has a record or tombstone for `node`. When the transport reaches a limit, it drops unknown nodes
   * first.
   */
  isKnownNode(node: NodeId): boolean
  /**
   * True if `node` is a known cluster member that this host can dial. A member does not count if another node has
   * taken over its address.
   */
  isDialableMember(node: NodeId): boolean
  /**
   * Returns the cluster member that has this multiaddr. The transport uses it to skip seeds that are already known
   * members. Always undefined in a small cluster, where extra dials do no harm.
   */
  memberAt(address: string): NodeId | undefined
  /** True if the address belongs to a host in the orchestrator's inventory. */
  isInInventory(address: string): boolean
  /** True while this node is still joining, and has not yet received the cluster's records. */
  isJoining(): boolean
  /** The ids of the cluster keys that this node accepts, newest first. */
  keyIds(): readonly string[]
  /** True if the peer may use the cluster key with this id. */
  admitsKey(peer: NodeId, keyId: string): boolean
  certificate(): Uint8Array | undefined
  /** Explains why a peer with this certificate is not admitted, or returns undefined. */
  refusalReason(peer: NodeId, certificate: Uint8Array): string | undefined
}

export function agentViewForTransport(components: AgentComponents): AgentViewForTransport {
  const { context, records, liveness, inventory, admission, rotation } = components
  const addressesOf = (node: NodeId) => records.record(node)?.addresses ?? []
  const isDialableMember = (node: NodeId) =>
    addressesOf(node).length > 0 &&
    liveness.sites.canDial(node) &&
    liveness.stateOf(node) !== 'displaced'
  const isOther = (node: NodeId) => node !== context.config.self && isDialableMember(node)
  return {
    isKnownNode: (node) => records.get(node) !== undefined,
    isDialableMember,
    memberAt: (address) =>
      records.size > fullMeshNodeLimit
        ? records.members.find((node) => addressesOf(node).includes(address) && isOther(node))
        : undefined,
    isInInventory: (address) => inventory.hasAddress(address),
    isJoining: () => !context.isInSync,
    keyIds: () => rotation.keyIds,
    admitsKey: (peer, keyId) => rotation.gate.admitsPeer(peer, keyId),
    certificate: () => admission.trust.certificate,
    refusalReason: (peer, certificate) => admission.explainRefusal(peer, certificate),
  }
}
