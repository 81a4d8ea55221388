/** The contracts between features that must work without each other. An offer is absent while its feature is off. */

import type { Lease } from '../core/addresses/lease.ts'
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
    /** The mode of network policy. */
    readonly isolate?: string
  }
}

/** Waits for the rules of the container with these new leases. Returns why it must not start, or an empty text. */
export type StartGate = (leases: readonly Lease[]) => Promise<string>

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
  /** The rules that lead DNS queries to the agent could not be written. */
  readonly lacksRedirect: boolean
  /** Looks in the project, then in those around it. If many containers have the name, `turn` selects some. */
  resolve(asked: NameQuery, turn: number): readonly Address[]
  /** True for `shop` while `db.shop` exists. */
  hasBelow(asked: NameQuery): boolean
  nameOf(address: Address): string | undefined
  /** Returns the node to which the address is routed. */
  ownerOf(address: Address): NodeId | undefined
  all(): Iterable<NameView>
}

export type NameQuery = Readonly<Record<'name' | 'project', string>>

export interface NameView {
  readonly names: readonly string[]
  readonly addresses: readonly Address[]
  readonly node: NodeId
}
