/** Changes the handshake timeout of a running libp2p node. The public options set it only when the node is created. */

import type { Millis } from '../../../core/step/rng.ts'

/** Private fields of `libp2p`, which it reads for each new connection. */
interface NodeInternals {
  readonly components: {
    readonly upgrader: { inboundUpgradeTimeout?: Millis }
    readonly connectionManager: { readonly dialQueue: { addressDialTimeout?: Millis } }
  }
}

/**
 * Returns a function that changes libp2p's handshake timeout by writing to private fields. Throws right away if those
 * fields are missing, so that the error does not first appear when the host is overloaded.
 */
export function createHandshakeTimeoutSetter(node: object): (timeoutMs: Millis) => void {
  const { upgrader, connectionManager } = (node as NodeInternals).components
  const { dialQueue } = connectionManager
  if (upgrader.inboundUpgradeTimeout === undefined || dialQueue.addressDialTimeout === undefined)
    throw new Error('libp2p has changed: inboundUpgradeTimeout or addressDialTimeout is gone')
  return (timeoutMs) => {
    upgrader.inboundUpgradeTimeout = timeoutMs
    dialQueue.addressDialTimeout = timeoutMs
  }
}
