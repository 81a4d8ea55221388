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
 * Returns a function that sets the timeout. Throws immediately if libp2p lacks the private fields, rather than later
 * when an overloaded host needs them.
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
