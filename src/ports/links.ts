/**
 * Detailed information about the host's network interfaces, for features that inspect the interfaces attached to the
 * bridge.
 */

import type { Link } from '../core/kernel/route.ts'

export interface LinkDetails extends Link {
  readonly removed: boolean
  /** The link type, such as `bridge` or `veth`. Empty for a physical interface. */
  readonly kind: string
  /** The index of the bridge or bond that the link belongs to, or 0 for none. */
  readonly master: number
  /** The MAC address. May be empty. */
  readonly mac: Uint8Array
  readonly alternativeNames: readonly string[]
  /** The UDP port of a VXLAN interface, otherwise 0. */
  readonly udpPort: number
  /** For a bridge: true if bridged IPv4 and IPv6 packets go through netfilter, provided that br_netfilter is loaded. */
  readonly isFiltered?: boolean
  /** The other end of a veth pair, if it is in another network namespace. */
  readonly peer?: { readonly namespaceId: number; readonly ifindex: number }
}

export interface LinkCache {
  /**
   * The cached links, which may lag the kernel by a few milliseconds. Undefined before the first dump, and after
   * notifications were lost.
   */
  knownLinks(): readonly LinkDetails[] | undefined
}
