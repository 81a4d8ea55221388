/** Types for routes, links and kernel changes. */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'

/** The metric of the `unreachable` routes that show Docker a subnet. They have the scope `link`, and the lowest priority. */
export const dockerReservationMetric = 0xff00_0001

/** Identifies a route within the table that the agent writes to. */
export interface RouteKey {
  readonly prefix: Prefix
  /** The route's priority in the kernel. The default is 0 for IPv4 and 1024 for IPv6. */
  readonly metric: number
}

/**
 * Where a route sends its packets. If `mtu` is set, it is written as `mtu lock`, so that the kernel applies it to
 * forwarded packets too.
 */
export type RouteTarget =
  | {
      readonly type: 'via'
      readonly nextHop: Address
      readonly ifindex: number
      readonly mtu?: number
    }
  | { readonly type: 'unreachable' }
  /**
   * A route through a tunnel from the local endpoint `near` to the remote endpoint `far`. `source` is the inner source
   * address for packets that the host itself sends. The peer would reject the host's other addresses.
   */
  | {
      readonly type: 'tunnel'
      readonly id: number
      readonly near: Address
      readonly far: Address
      readonly ifindex: number
      readonly source: Address | undefined
      readonly mtu?: number
    }
  /** Packets go into the WireGuard device, which selects the peer by their destination address. */
  | {
      readonly type: 'encrypted'
      readonly ifindex: number
      readonly source: Address | undefined
      readonly mtu: number
    }
  /**
   * Packets are delivered directly on the link, without a next hop. Used only for our own routes: other programs'
   * on-link routes have the type `other`.
   */
  | { readonly type: 'on-link'; readonly ifindex: number }
  /**
   * Any other kind of route from another program, such as on-link, multipath or blackhole. `text` is what `ip route`
   * prints.
   */
  | {
      readonly type: 'other'
      readonly ifindex: number | undefined
      readonly text: string
      /**
       * Set if the route has several next hops. Different programs may have added the hops, because the kernel merges
       * IPv6 routes that have the same prefix and metric. The merged route names only the program that added the first
       * hop.
       */
      readonly nextHops?: readonly Address[]
    }

export const isEncapsulating = (target: RouteTarget | undefined): boolean =>
  target?.type === 'tunnel' || target?.type === 'encrypted'

export type EncapsulationReason =
  | 'behind-router'
  /** The other host has no next hop in the address family of the routed prefix. */
  | 'other-family'
  /** This host's settings require the tunnel. */
  | 'always'
  /** The other host's settings require the tunnel. */
  | 'always-there'
  /** Packets sent directly to the other host do not get through. */
  | 'direct-silent'
  /** The traffic goes through WireGuard, because both hosts offer encryption. */
  | 'encrypted'

/** The TTL of encapsulated packets. */
export const tunnelTtl = 64

export interface KernelRoute extends RouteKey {
  readonly target: RouteTarget
  /** The route has our protocol number and is in the table that the agent writes to. */
  readonly owned: boolean
  /** The routing table, if it is not the one that the agent writes to. */
  readonly otherTable?: number
}

export interface Link {
  readonly ifindex: number
  readonly name: string
  /** The administrator switched the link on. */
  readonly up: boolean
  /** The link can carry packets. A bridge without ports cannot. */
  readonly carrier: boolean
  readonly mtu: number
}

export interface HostAddress {
  readonly ifindex: number
  readonly address: Address
  /** The on-link prefix length. */
  readonly length: number
  /**
   * True if starling added the address, in this run or an earlier one. Starling recognizes its addresses by the
   * netlink protocol number that it tags them with.
   */
  readonly owned?: true
}

/** An IP address on a network interface. The interface is identified by name, because its ifindex may be unknown. */
export interface IpAddressOnInterface {
  readonly link: string
  readonly address: Address
  readonly length: number
}

/**
 * A single route write.
 * - `add` never replaces a route. It fails with `exists` if the key is taken.
 * - `remove` affects only our own routes. If `nextHop` is given, only that next hop is removed, because IPv6 may have
 *   merged our route with another program's.
 */
export type RouteChange =
  | { readonly type: 'add'; readonly key: RouteKey; readonly target: RouteTarget }
  | { readonly type: 'remove'; readonly key: RouteKey; readonly nextHop?: Address }

export interface RouteChangeResult {
  readonly change: RouteChange
  readonly outcome:
    | 'done'
    | 'exists'
    /** The route to remove did not exist, or was not ours. */
    | 'absent'
    | 'not-on-link'
    /** CAP_NET_ADMIN is missing. */
    | 'forbidden'
    | 'failed'
  /** The kernel's error name, such as ENETUNREACH. Absent on success. */
  readonly error?: string
}

/** A change made by another process or by the kernel itself. */
export type KernelChange =
  | { readonly type: 'route-added'; readonly route: KernelRoute }
  | { readonly type: 'route-removed'; readonly route: KernelRoute }
  /** Routes outside the pools have changed, such as connected or default routes. Only their number is reported. */
  | { readonly type: 'foreign-routes-changed'; readonly count: number }
  /** The policy routing rules (`ip rule`) changed, so the kernel may now use different routing tables. */
  | { readonly type: 'rules-changed' }
  /** Nexthop objects changed. Removing one silently removes the routes that use it. */
  | { readonly type: 'nexthop-objects-changed' }
  /** Forwarding was switched on or off, for one interface or for all. */
  | { readonly type: 'forwarding-changed' }
  | { readonly type: 'link-changed'; readonly link: Link }
  | { readonly type: 'link-removed'; readonly ifindex: number; readonly name: string }
  /**
   * An interface was detached from the container bridge. If the interface was also deleted, that is reported as a
   * separate change.
   */
  | { readonly type: 'port-left'; readonly ifindex: number; readonly name: string }
  | { readonly type: 'address-added'; readonly address: HostAddress }
  | { readonly type: 'address-removed'; readonly address: HostAddress }

/** Everything that the agent reads from the kernel, at one moment. */
export interface KernelDump {
  /**
   * Our own routes, plus other programs' routes inside the watched prefixes. Covers every table that a policy rule
   * refers to.
   */
  readonly routes: readonly KernelRoute[]
  readonly links: readonly Link[]
  readonly addresses: readonly HostAddress[]
}

/** Asks which interface leads to a next hop. `ifindex` is set for a link-local address, and is 0 otherwise. */
export interface NextHopQuery {
  readonly nextHop: Address
  readonly ifindex: number
}

export interface NextHopAnswer {
  readonly question: NextHopQuery
  /** The interface that leads to the next hop. Undefined if the next hop is not on-link. */
  readonly ifindex: number | undefined
}

/** The id of the kernel's main routing table. */
export const mainRoutingTableId = 254

export interface EffectiveRouteQuery {
  readonly key: RouteKey
  readonly destination: Address
}

export interface EffectiveRouteResult {
  readonly question: EffectiveRouteQuery
  readonly use: /** The kernel uses our route. */
    | { readonly type: 'ours' }
    | { readonly type: 'dead' }
    /** The kernel uses a route other than ours. `route` is that route as `ip route` prints it. */
    | {
        readonly type: 'other'
        readonly route: string
        readonly prefix: Prefix
        readonly otherTable: number | undefined
        /** The route's interface, if it has exactly one. */
        readonly ifindex?: number | undefined
      }
    /** There is no route, or the route rejects packets. `error` is the kernel's error name, such as EHOSTUNREACH. */
    | { readonly type: 'none'; readonly error: string }
}

export interface ForwardingCheckResult {
  /** Settings that had to be switched on, such as `net.ipv4.ip_forward`. */
  readonly restored: readonly string[]
  /** The error message if a forwarding setting could not be enabled. Absent on success. */
  readonly error?: string
}

/** A request to probe `address` by ARP or NDP. `from` is this host's own address on the same link. */
export interface NeighbourQuery {
  readonly address: Address
  readonly from: Address
}

/** The results of ARP or NDP probes. An address with an unknown result is in neither list. */
export interface NeighbourProbeResults {
  readonly silent: readonly Address[]
  readonly answering: readonly Address[]
}

export interface NeighbourScanResult {
  readonly answering: readonly Address[]
  /** The indexes of the bridge ports on which the scan got no ARP or NDP reply. */
  readonly silentPorts: readonly number[]
}

/** The bridge's proxy ARP and proxy NDP settings, for addresses that are routed through this host. */
export interface NeighbourProxyConfig {
  /** If true, the bridge answers ARP requests for every address that this host routes through another interface. */
  readonly arp: boolean
  /** The IPv6 addresses for which the bridge answers neighbour solicitations (proxy NDP), in ascending order. */
  readonly neighbours: readonly Address[]
  /**
   * True if the bridge may have stale proxy entries, left by an earlier run of the agent or from before the bridge
   * went down.
   */
  readonly afresh?: boolean
}

export const disabledNeighbourProxyConfig: NeighbourProxyConfig = { arp: false, neighbours: [] }
