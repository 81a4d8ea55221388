/** The way for an agent to ask another one for something that only that one knows. */

import type { NodeId } from '../core/records/record.ts'

export interface Remote {
  /**
   * Dials `addresses` if the node is not connected. Rejects with a readable text if the node cannot be reached or does
   * not answer within seconds.
   */
  call(node: NodeId, addresses: readonly string[], request: Uint8Array): Promise<Uint8Array>
  /** Sets the handler for calls from other nodes. Each node may have a few at a time. The handler must not reject. */
  answerCalls(answer: (request: Uint8Array) => Promise<Uint8Array>): void
}
