/**
 * The internal model of network policy: what a container admits in each direction. Both labels and NetworkPolicies
 * compile to it.
 */

import {
  formatPortWithProtocol,
  type PortRange,
  type Protocol,
} from '../../../../core/addresses/label-text.ts'
import type { Address } from '../../../../core/ip/address.ts'
import type { Prefix } from '../../../../core/ip/prefix.ts'
import { formatCountedNoun } from '../../../../core/text/format-list.ts'
import type { AddressGroup } from './address-groups.ts'
import { formatIpBlock, type IpBlock, isAllowedByIpBlocks } from './ip-blocks.ts'

export interface ContainerNetworkPolicy {
  readonly name: string
  /**
   * A key that is equal for two containers if all policies give them the same access. Undefined until the container
   * runtime has sent the container's metadata.
   */
  readonly identity: string | undefined
  readonly ingress: IngressOrEgressPolicy
  readonly egress: IngressOrEgressPolicy
  /** Prefixes routed through the container. It may send and receive with these addresses as well as its own. */
  readonly routes?: readonly Prefix[]
  /** The first error in the container's labels. */
  readonly mistake?: string
  /**
   * The keys of the labels that come from the container's image. They are reported, because an image may close a
   * container but never open one.
   */
  readonly ignored?: readonly string[]
}

export interface IngressOrEgressPolicy {
  /** The allow rules, or undefined if the container is not isolated in this direction. */
  readonly rules: readonly AllowRule[] | undefined
  readonly reason: string
}

/** Allows a connection that matches one of `peers` and one of `ports`. */
export interface AllowRule {
  readonly peers: readonly PolicyPeer[]
  readonly ports: readonly PolicyPort[] | 'all'
  /** The label, project or policy that the rule comes from. */
  readonly by: string
}

export type PolicyPeer =
  | { readonly kind: 'anyone' }
  /** Any client that connects through a port published on the container's host. */
  | { readonly kind: 'published' }
  | { readonly kind: 'group'; readonly group: AddressGroup }
  | { readonly kind: 'blocks'; readonly blocks: readonly IpBlock[] }

export type { PortRange, Protocol }

export type PolicyPort =
  | PortRange
  /**
   * A Kubernetes named port, whose number may differ between Pods. `group` holds an address and port number for each
   * Pod that defines the name.
   */
  | { readonly kind: 'named'; readonly protocol: Protocol; readonly group: AddressGroup }

export interface ConnectionToEvaluate {
  /** The other end of the connection, as seen from the container. */
  readonly peer: Address
  /** If `peer` is another host's bridge address, this is that host's main address. */
  readonly node?: Address | undefined
  readonly server: Address
  /** The destination port. Omit it to ask about any port. */
  readonly port?: { readonly protocol: Protocol; readonly number: number }
}

export const unrestrictedPolicy = (reason: string): IngressOrEgressPolicy => ({
  rules: undefined,
  reason,
})

export const formatNftAddressPortPair = (server: string, port: number | string): string =>
  `${server} . ${port}`

/** Returns the rules that let a connection between two addresses pass. */
export const rulesThatAllowConnection = (
  rules: readonly AllowRule[],
  connection: ConnectionToEvaluate,
): AllowRule[] =>
  rules.filter(
    ({ peers, ports }) =>
      peers.some((peer) => matchesPeer(peer, connection)) &&
      (ports === 'all' || ports.some((port) => matchesPort(port, connection))),
  )

/** Returns the ports on which a connection would be allowed. Named ports are omitted. */
export function allowedPorts(
  { rules }: IngressOrEgressPolicy,
  connection: ConnectionToEvaluate,
): PortRange[] | 'all' {
  const ports = rules
    ? rulesThatAllowConnection(rules, connection).map((rule) => rule.ports)
    : ['all' as const]
  if (ports.includes('all')) return 'all'
  return ports.flat().filter((port) => port !== 'all' && port.kind === 'range')
}

function matchesPeer(allowed: PolicyPeer, { peer, node }: ConnectionToEvaluate): boolean {
  if (allowed.kind === 'group') return allowed.group.has(peer.text)
  return allowed.kind === 'blocks'
    ? isAllowedByIpBlocks(allowed.blocks, peer, node)
    : allowed.kind === 'anyone'
}

function matchesPort(allowed: PolicyPort, { server, port }: ConnectionToEvaluate): boolean {
  if (port && port.protocol !== allowed.protocol) return false
  if (allowed.kind === 'range')
    return !port || (allowed.first <= port.number && port.number <= allowed.last)
  const element = formatNftAddressPortPair(server.text, port?.number ?? '')
  return port
    ? allowed.group.has(element)
    : allowed.group.elements(server.family).some((each) => each.startsWith(element))
}

export function describePeer(peer: PolicyPeer): string[] {
  if (peer.kind === 'group') return [peer.group.title]
  if (peer.kind === 'blocks') return formatTruncatedList(peer.blocks, formatIpBlock, 'network')
  return [peer.kind === 'anyone' ? 'anyone' : 'clients of published ports']
}

/** Formats a rule's ports. Returns an empty string if all ports and protocols are allowed. */
export const formatPorts = (ports: AllowRule['ports']): string =>
  ports === 'all' ? '' : formatTruncatedList(ports, formatPolicyPort, 'port').join(', ')

const formatPolicyPort = (port: PolicyPort): string =>
  port.kind === 'named' ? port.group.text : formatPortWithProtocol(port)

/**
 * The maximum number of items shown in each list of a policy rule. A rule is repeated for every Pod that it applies to,
 * and all of them must fit in one API response.
 */
const maxShownItems = 32

const formatTruncatedList = <T>(
  all: readonly T[],
  textOf: (each: T) => string,
  noun: string,
): string[] => [
  ...all.slice(0, maxShownItems).map(textOf),
  ...(all.length > maxShownItems
    ? [formatCountedNoun(all.length - maxShownItems, `more ${noun}`)]
    : []),
]
