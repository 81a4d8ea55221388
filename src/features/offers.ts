/** The contracts between features that must work without each other. An offer is absent while its feature is off. */

import type { PortRange } from '../core/addresses/label-text.ts'
import type { Lease } from '../core/addresses/lease.ts'
import type { Workload } from '../core/addresses/workload.ts'
import type { Address } from '../core/ip/address.ts'
import type { NodeId } from '../core/records/record.ts'

declare module '../ports/offers.ts' {
  interface Offers {
    startGate?: StartGate
    docker?: DockerContainers
    dns?: DnsServer
  }
}

declare module '../core/view.ts' {
  interface AgentView {
    readonly names?: NamesView
    readonly services?: ServicesView
    /** The mode of network policy. */
    readonly isolate?: string
    /** The ports on which the project and labels of a container of this host admit a peer. `node`: the host of a gateway. */
    readonly admittedPorts?: (connection: {
      readonly server: Address
      readonly peer: Address
      readonly node?: Address | undefined
    }) => readonly PortRange[] | 'all'
  }
}

/** The labels that each feature reads, so that it can tell a mistyped label from the other's. */
export const labelKeys: Readonly<Record<'policy' | 'services', readonly string[]>> = {
  policy: ['starling.allow', 'starling.routes'],
  services: ['starling.address', 'starling.check', 'starling.lan'],
}

/** True if a label may be meant for a service. The container's runtime then keeps its `state` up to date. */
export const mayServe = ({ labels = [], imageLabels = [] }: Workload = {}): boolean =>
  labels.some(([key]) => !labelKeys.policy.includes(key)) ||
  imageLabels.some(([key]) => labelKeys.services.includes(key))

/** Waits for the rules of the container with these new leases. Returns why it must not start, or undefined. */
export type StartGate = (leases: readonly Lease[]) => Promise<string | undefined>

export interface DnsServer {
  /** Returns the resolver settings for the container that has these leases, or undefined if no query would arrive. */
  settingsFor(
    leases: readonly Lease[],
  ): Record<'nameservers' | 'search', readonly string[]> | undefined
}

/** Returns the addresses at which the agent answers DNS, the best first. Undefined if it does not. */
export function resolversIn(status: object): readonly string[] | undefined {
  const { dns } = status as { dns?: Record<'nameservers' | 'addresses', readonly string[]> | null }
  // An agent of an earlier version has only its gateways.
  return dns ? [...dns.nameservers, ...dns.addresses] : undefined
}

export interface DockerContainers {
  /** Increases with each change. */
  readonly revision: number
  /** Returns the running container that has this address on any of its networks. */
  at(address: string): DockerContainer | undefined
  /** The addresses outside starling's network of the containers that use the common resolver address. */
  otherAddresses(): readonly Address[]
  /** True while Docker may be about to report who has this address. */
  isPending(address: string): boolean
}

export interface DockerContainer {
  /** One of its addresses on starling's network. */
  readonly leased: Address | undefined
  /** Looks a name up on its other networks, as Docker would. */
  resolve(name: string): readonly Address[]
}

/** Knows only containers that packets reach: none on a host that is down, and none that has lost its address. */
export interface NamesView {
  /** Equal as long as all answers are. */
  readonly revision: number
  /** False after a start, until the names of the other hosts have arrived. */
  readonly isInSync: boolean
  /** The rules that lead DNS queries to the agent could not be written. */
  readonly lacksRedirect: boolean
  /** Looks in the project, then in those around it. If many containers have the name, `turn` selects some. */
  resolve(asked: NameQuery, turn: number): readonly Address[]
  /** True for `shop` while `db.shop` exists. */
  hasBelow(asked: NameQuery): boolean
  nameOf(address: Address): string | undefined
  /** Returns the node to which the address is routed. */
  ownerOf(address: Address): NodeId | undefined
  /** True for the host's own addresses, and for those on the other bridges of its runtimes. */
  isLocalClient(address: Address): boolean
  all(): Iterable<NameView>
}

export interface NameQuery extends Readonly<Record<'name' | 'project', string>> {
  /** A service's addresses replace those of the containers that have its name. */
  readonly services?: Pick<ServicesView, 'answerFor'> | undefined
}

export interface ServicesView {
  /** Equal as long as `all` is. */
  readonly revision: number
  readonly size: number
  /** Expects a full name without the domain. Empty unless a service has it. */
  addressesOf(name: string): readonly Address[]
  /** Expects the same. Undefined unless a service has the name. */
  answerFor(name: string, turn: number): ServiceAnswer | undefined
  nameOf(address: Address): string | undefined
  all(): Iterable<ServiceView>
}

export interface ServiceAnswer {
  readonly addresses: readonly Address[]
  /** False if a container on one of the asker's other networks has a better right to the name. */
  readonly isFirm: boolean
}

export interface ServiceView {
  readonly name: string
  readonly addresses: readonly string[]
  readonly containers: readonly {
    readonly name: string
    readonly addresses: readonly string[]
    readonly node: string
    readonly nodeName: string
    readonly ready: boolean
    /** Why it is not ready, or not in every family. */
    readonly reason: string
  }[]
  /** `holders`: the names of their nodes. */
  readonly lan: readonly { readonly address: string; readonly holders: readonly string[] }[]
}

export interface NameView {
  readonly names: readonly string[]
  readonly addresses: readonly Address[]
  readonly node: NodeId
}
