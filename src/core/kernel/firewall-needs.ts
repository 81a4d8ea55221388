/** The traffic that starling needs the host's firewall to admit. */

import { type Address, isLinkLocal } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { NftTableDefinition } from './tables/table.ts'

export type FirewallNeed =
  /** New connections from other hosts to this host, or to the multicast group `group`. */
  | {
      readonly kind: 'port'
      readonly protocol: 'tcp' | 'udp'
      readonly port: number
      readonly group?: Address
    }
  /** New connections from this host to other hosts, to `group`, or with `isInPool` to their gateway addresses. */
  | {
      readonly kind: 'outgoing'
      readonly protocol: 'tcp' | 'udp'
      readonly port: number
      readonly group?: Address
      readonly isInPool?: true
      /** Set for the readiness checks, which go to this host's containers instead. */
      readonly isToContainers?: true
    }
  /**
   * TCP and UDP from the containers on `bridge` to starling's gateway address. `from` defaults to its subnet. If
   * `bridge` is empty, `from` is a prefix of `allowFrom`.
   */
  | {
      readonly kind: 'gateway-port'
      readonly port: number
      readonly bridge: string
      readonly from?: Prefix
    }
  /** Forwarding to and from the container bridge. */
  | { readonly kind: 'forwarding' }
  /** Forwarding from the machines of `allowFrom` to the containers of all hosts. */
  | { readonly kind: 'listed'; readonly from: Prefix }
  /** Forwarding between other hosts, in and out of the WireGuard device. */
  | { readonly kind: 'relay'; readonly device: string }
  /** Connections that `table` redirects by DNAT. The agent checks this only while the table exists. */
  | { readonly kind: 'dnat'; readonly table: NftTableDefinition }

/** The facts about this host that turn the needs into packets. */
export interface FirewallSite {
  readonly bridge: string
  readonly pools: readonly Prefix[]
  /** This host's subnets. Before it has any, the pools stand in for them. */
  readonly subnets: readonly Prefix[]
  /** True if the `openForward` setting is on. */
  readonly opens: boolean
  /** The interface and address at which other hosts reach this one. Undefined if unknown. */
  readonly uplink: { readonly name: string; readonly address: Address } | undefined
  /** The addresses of some other hosts. */
  readonly peers: readonly Address[]
  /** The host's networks, which show on which interface a listed machine arrives. The default is the uplink. */
  readonly networks?: readonly { readonly link: string; readonly prefix: Prefix }[]
}

/** The needs of one kind that the firewall refuses. */
export interface FirewallRefusal {
  readonly needs: readonly FirewallNeed[]
  readonly family: 4 | 6
  /** The rule that refuses the first of the needs. */
  readonly rule: string
  /** The shell commands that admit them, in the firewall's own terms. Empty if no command is known. */
  readonly commands: readonly string[]
}

export type FirewallRefusalsByKind = Partial<Record<FirewallNeed['kind'], FirewallRefusal>>

/** Returns the address at which a host with these addresses is dialled, which is one of IPv4 if possible. */
export const mainAddressOf = (addresses: readonly Address[]): Address | undefined =>
  addresses.find(({ family }) => family === 4) ?? addresses.find((each) => !isLinkLocal(each))

/** Names a need for the operator, such as `TCP port 7871`. */
export function describeFirewallNeed(need: FirewallNeed): string {
  switch (need.kind) {
    case 'port':
      return `${need.protocol.toUpperCase()} port ${need.port}`
    case 'outgoing':
      return need.isToContainers
        ? `the agent's readiness checks on TCP port ${need.port}`
        : `outgoing ${need.protocol.toUpperCase()} port ${need.port}`
    case 'gateway-port':
      return `port ${need.port} from ${need.bridge || need.from?.text}`
    case 'listed':
      return `packets from ${need.from.text}`
    case 'forwarding':
      return "containers' packets"
    case 'relay':
      return 'packets that this host relays'
    case 'dnat':
      return 'connections that starling redirects'
    default:
      return need satisfies never
  }
}
