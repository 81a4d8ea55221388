/** Describes how a host's kernel and firewall treat one packet. */

import type { Address, Family } from '../../ip/address.ts'

/** A packet as the firewall sees it. `isReply` is true if it is a reply to a packet that the firewall let through. */
export interface Packet {
  readonly family: Family
  readonly from: Address
  readonly to: Address
  readonly iif: string
  readonly oif: string
  readonly isReply: boolean
  readonly protocol?: 'tcp' | 'udp' | 'sctp'
  readonly port?: PacketPort
  readonly sourcePort?: PacketPort
  /** The mark that starling's forward table gives to the packet. */
  readonly mark?: 'early' | 'late' | undefined
}

/** `ephemeral` stands for whichever port the kernel chooses for a client. */
export type PacketPort = number | 'ephemeral'

export interface RouteLookup {
  /**
   * The kind of route that the kernel chose for the destination. `own` means that the destination is an address of
   * this host. `none` means that there is no route, or that the route rejects packets.
   */
  readonly type: 'link' | 'gateway' | 'tunnel' | 'own' | 'none'
  /** The matching route as `ip route` prints it, or empty. */
  readonly route: string
  readonly isOwned: boolean
  /** The link is down or has no carrier. */
  readonly isDown: boolean
  /** The outgoing interface. If there is none, `ifindex` is 0 and `interface` is empty. */
  readonly ifindex: number
  readonly interface: string
  /** The next hop. For a tunnel, this is the remote endpoint. */
  readonly nextHop: Address | undefined
  /** The kernel's error if there is no route, otherwise empty. */
  readonly error: string
}

export const isRouteUsable = ({ type, isDown }: RouteLookup): boolean => type !== 'none' && !isDown

/**
 * The state of an ARP or NDP entry.
 * - `silent`: the neighbour did not answer.
 * - `stale`: the neighbour answered some time ago.
 * - `none`: no entry is needed, as for the host's own addresses.
 */
export type NeighbourState = 'answers' | 'stale' | 'silent' | 'none' | 'unknown'

export interface FirewallVerdict {
  readonly verdict: 'pass' | 'drop' | 'unknown'
  /** The firewall rule or policy that passes or drops the packet. If `verdict` is `unknown`, this says why. */
  readonly by: string
  /** True if enabling `--open-forward` would let the packet through. */
  readonly isOpenable?: boolean
  /** How to let the packet through, if starling's own rules drop it. */
  readonly fix?: string
}

/** Whether the kernel accepts a packet that arrives on an interface. */
export type InboundRouteLookupResult =
  | { readonly ok: true }
  | { readonly ok: false; readonly error: string }
