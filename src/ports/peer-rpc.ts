/** Request-response calls between agents, for information that only the remote agent has. */

import type { NodeId } from '../core/records/record.ts'

export interface PeerRpc {
  /**
   * Sends a request, dialling `addresses` if the node is not connected. Rejects with a user-facing message if the node
   * is unreachable or does not respond within seconds.
   */
  call(node: NodeId, addresses: readonly string[], request: Uint8Array): Promise<Uint8Array>
  /**
   * Sets the handler for calls from other nodes. Each node is limited to a few concurrent calls. The handler must not
   * reject.
   */
  setCallHandler(handler: (request: Uint8Array) => Promise<Uint8Array>): void
}
