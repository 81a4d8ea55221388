/**
 * Replaces libp2p's identify service, which opens two streams to query each peer's protocols. All agents speak the same
 * protocols, so the query would only leak information to unknown peers and take a third of a connection's setup time.
 * The replacement has to notify gossipsub through libp2p's internal registrar.
 */

import { type Libp2pEvents, serviceCapabilities, type TypedEventTarget } from '@libp2p/interface'
import type { Registrar } from '@libp2p/interface-internal'

interface Components {
  readonly events: TypedEventTarget<Libp2pEvents>
  readonly registrar: Registrar
}

/**
 * Creates a stand-in for the identify service that reports every peer as speaking `protocol`. If a peer does not, it
 * simply refuses the stream.
 */
export const createStubIdentifyService =
  (protocol: string) =>
  ({ events, registrar }: Components) => {
    events.addEventListener('connection:open', ({ detail: connection }) => {
      for (const topology of registrar.getTopologies(protocol))
        topology.onConnect?.(connection.remotePeer, connection)
    })
    // Notify gossipsub of disconnects. libp2p would do so only for peers that have opened a stream.
    events.addEventListener('peer:disconnect', ({ detail: peer }) => {
      for (const topology of registrar.getTopologies(protocol)) topology.onDisconnect?.(peer)
    })
    // Declare this stub to be libp2p's identify service, because gossipsub requires one.
    return { [serviceCapabilities]: ['@libp2p/identify'] }
  }
