/** Options of the libp2p transport. */

import type { AgentViewForTransport } from '../../core/agent/transport-view.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { Rng } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { TrafficCounters } from '../../ports/traffic.ts'
import type { Libp2pNodeSettings } from './node.ts'
import type { HostnameLookup } from './seed-resolver.ts'

export interface Libp2pOptions
  extends Libp2pNodeSettings,
    Pick<AgentViewForTransport, 'isKnownNode' | 'isDialableMember' | 'isJoining'>,
    Partial<Pick<AgentViewForTransport, 'isInInventory' | 'memberAt' | 'admitsKey'>> {
  /** The cluster's name. It is included in gossip topic and protocol names, so that different clusters do not mix. */
  readonly cluster: string
  /** True if this node dials other nodes but cannot be dialled itself. */
  readonly dialsOnly?: boolean
  /** The peers to dial in order to join the cluster. See `parseSeed` for the format. */
  readonly seeds: readonly string[]
  /**
   * The networks in which addresses from other nodes' records may be dialled. If undefined: private networks,
   * link-local networks and the seeds' networks.
   */
  readonly dialNetworks: readonly Prefix[] | undefined
  /** This host's public addresses, if it is behind 1:1 NAT. */
  readonly publicAddresses?: readonly string[]
  /** True if the cluster may span the internet, so that public addresses may be dialled. */
  readonly isPublic?: boolean
  /** The port for seeds that do not specify one. */
  readonly defaultPort: number
  readonly nodesMax: number
  /** The heartbeat interval for closely monitored peers, in ms. */
  readonly watchMs: number
  readonly clock: Clock
  readonly rng: Rng
  readonly lookUp?: HostnameLookup
  readonly traffic: TrafficCounters
}
