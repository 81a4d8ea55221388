/** The interface and addresses that this host uses to reach peers. */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'

/** The interface that leads to other hosts. `nextHops` is empty if no such interface was found. */
export interface Uplink {
  readonly ifindex: number
  readonly name: string
  /** The addresses through which other hosts route to this host, at most one per family. */
  readonly nextHops: readonly Address[]
  /** Addresses besides `nextHops` that other hosts can try as the endpoint of a tunnel to this host. */
  readonly alternates?: readonly Address[]
  readonly mtu?: number
  readonly lack?: MissingUplinkReason
}

export interface UplinkQuery {
  /** The host's own container subnets, whose addresses are ignored. */
  readonly subnets: readonly Prefix[]
  /** This host's next hops so far, and those of some peers. An uplink that still leads to one of the peers stays. */
  readonly inUse?: Readonly<Record<'own' | 'peers', readonly Address[]>>
}

export type MissingUplinkReason =
  /** No route leads to peers, and no interface has a usable address. */
  | { readonly type: 'none' }
  /** The uplink, or the only interface that could be it, has no carrier or is set down. */
  | { readonly type: 'down'; readonly name: string; readonly isSetDown?: boolean }
  /** Several interfaces (`names`) could be the uplink, and the settings do not say which one to use. */
  | { readonly type: 'several'; readonly names: readonly string[] }
  /** The configured interface does not exist. `names` lists those that do. */
  | { readonly type: 'absent'; readonly wanted: string; readonly names: readonly string[] }
