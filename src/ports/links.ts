/** The host's links in detail, for features that look at the bridge's ports. */

import type { Link } from '../core/kernel/route.ts'

export interface LinkFacts extends Link {
  readonly removed: boolean
  /** `bridge` or `veth`, for example. Empty for hardware. */
  readonly kind: string
  /** Index of the bridge or bond that it belongs to. 0 for none. */
  readonly master: number
  /** The hardware address. May be empty. */
  readonly mac: Uint8Array
  readonly alternativeNames: readonly string[]
  /** The UDP port of a VXLAN interface, otherwise 0. */
  readonly udpPort: number
  /** For a bridge: packets of both families between its ports pass the firewall, if br_netfilter is loaded. */
  readonly isFiltered?: boolean
  /** For a veth that leads into another network namespace. */
  readonly peer?: { readonly namespaceId: number; readonly ifindex: number }
}

export interface LinkMirror {
  /** May be a few milliseconds behind the kernel. Undefined before the first dump, and after notifications were lost. */
  knownLinks(): readonly LinkFacts[] | undefined
}
