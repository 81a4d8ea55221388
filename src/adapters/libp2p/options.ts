/** Options of the libp2p transport. */

import type { Prefix } from '../../core/ip/prefix.ts'
import type { Rng } from '../../core/step/rng.ts'
import type { TransportView } from '../../core/transport-view.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Traffic } from '../../ports/traffic.ts'
import type { NodeSetting } from './node.ts'
import type { LookUp } from './seeds.ts'

export interface Libp2pOptions
  extends NodeSetting,
    Pick<TransportView, 'knows' | 'hasMember' | 'joins'>,
    Partial<Pick<TransportView, 'isListed' | 'memberAt' | 'admitsKey'>> {
  /** Part of the names of topics and protocols, so that clusters do not mix. */
  readonly cluster: string
  /** This node dials others but cannot be dialled. */
  readonly dialsOnly?: boolean
  /** See `parseSeed`. */
  readonly seeds: readonly string[]
  /**
   * Networks that may be dialled because of a record. Undefined for private and link-local networks and those of the
   * seeds.
   */
  readonly dialNetworks: readonly Prefix[] | undefined
  /** This host's addresses outside its 1:1 NAT. */
  readonly publicAddresses?: readonly string[]
  /** The cluster may span the internet, where its hosts have no network in common. */
  readonly isPublic?: boolean
  /** For seeds without a port. */
  readonly defaultPort: number
  readonly nodesMax: number
  /** Interval between heartbeats of watched neighbours, in ms. */
  readonly watchMs: number
  readonly clock: Clock
  readonly rng: Rng
  readonly lookUp?: LookUp
  readonly traffic: Traffic
}
