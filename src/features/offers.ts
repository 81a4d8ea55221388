/**
 * The interfaces through which features use each other without importing each other. Each is absent while its feature
 * is disabled.
 */

import { declarationOf, networksLabelKey } from '../core/addresses/declared-networks.ts'
import type { PortRange } from '../core/addresses/label-text.ts'
import type { BridgePort, Lease } from '../core/addresses/lease.ts'
import type { Label, Workload } from '../core/addresses/workload.ts'
import type { Address } from '../core/ip/address.ts'
import type { PagedList } from '../core/lists/pages.ts'
import type { NodeId } from '../core/records/record.ts'

declare module '../ports/offers.ts' {
  interface ApisOfferedByFeatures {
    startGate?: ContainerStartGate
    docker?: DockerContainersView
    dns?: DnsSettingsSource
  }
}

declare module '../core/vocabulary/view.ts' {
  interface AgentView {
    readonly names?: ContainerNamesView
    readonly services?: ServicesView
    readonly declaredNetworks?: DeclaredNetworksView
    readonly sharedLabels?: SharedLabelsView
    /** The setting `isolate`, unless that is off. */
    readonly isolate?: string
    /** True while this host has nothing to isolate, and so has no rules. */
    readonly isIsolationIdle?: () => boolean
    /**
     * Returns the containers that the kernel's policy rules hold to their ports, or undefined if the agent has not
     * written such rules. Each write makes a new object, because it may have revoked a permission.
     */
    readonly enforcedPolicy?: () => EnforcedPolicy | undefined
    /**
     * Returns the ports on which network policy allows connections from the source address `peer` to the local
     * container `server`. For a connection from a host, `peer` is the host's bridge address and `node` is the host's
     * main address.
     */
    readonly admittedPorts?: (connection: {
      readonly server: Address
      readonly peer: Address
      readonly node?: Address | undefined
    }) => readonly PortRange[] | 'all'
  }
}

declare module '../core/vocabulary/event.ts' {
  interface FeatureEvents {
    offers: /** Whether any container in Docker, running or not, has one of `accessLabelKeys`. */
      | { readonly type: 'access-labels-seen'; readonly isPresent: boolean }
      | { readonly type: 'borrowers-read'; readonly borrowers: readonly Borrower[] }
  }
}

declare module '../core/vocabulary/effect.ts' {
  interface FeatureEffects {
    /** The resolver's files may be outdated: those of this host, that of another node, or any. */
    offers: { readonly type: 'names-changed'; readonly node: NodeId | 'everyone' }
  }
}

/** The labels that isolate a container without a setting. */
export const accessLabelKeys: readonly string[] = ['starling.allow', networksLabelKey]

/** The list in which a node publishes its Compose services, and the networks of their containers. */
export const composeListName = 'compose'

export interface EnforcedPolicy {
  readonly containers: readonly { readonly port: BridgePort | undefined }[]
}

/**
 * The container labels that the policy and services features read. Each feature must know both lists, or it would
 * report the other feature's labels as typos.
 */
export const labelKeysByFeature: Readonly<Record<'policy' | 'services', readonly string[]>> = {
  policy: ['starling.allow', 'starling.routes'],
  services: ['starling.address', 'starling.check', 'starling.lan'],
}

/** True if the container's labels suggest that it could be a backend of a service. */
export const mayBeServiceBackend = ({ labels = [], imageLabels = [] }: Workload = {}): boolean =>
  labels.some(([key]) => key !== networksLabelKey && !labelKeysByFeature.policy.includes(key)) ||
  imageLabels.some(([key]) => labelKeysByFeature.services.includes(key))

/** True if the agent tracks the container's readiness in `Workload.state`. */
export const isReadinessTracked = (workload: Workload): boolean =>
  mayBeServiceBackend(workload) ||
  workload.sharedLabels !== undefined ||
  declarationOf(workload)?.isBalanced === true

/** Where a container mounts the socket that lists the shared labels, below the directory of the agent's own socket. */
export const sharedLabelsDirectory = 'shared/labels'

/** A container with selected labels that has no address of its own, because it uses another network namespace. */
export interface Borrower {
  readonly workload: Workload
  /** The leased addresses of the container whose network it uses. */
  readonly addresses: readonly Address[] | 'host'
}

export interface SharedLabelsView {
  readonly prefixes: readonly string[]
  /** True if the setting `shareLabels` selects the label. */
  selects(label: Label): boolean
  /** True if a container of another host shares a label under the prefix. */
  isUsedElsewhere(prefix: string): boolean
}

/**
 * Waits until the network policy rules are in place for the container with these new leases. Resolves with undefined if
 * the container may start, or else with the reason why not.
 */
export type ContainerStartGate = (leases: readonly Lease[]) => Promise<string | undefined>

/** Whoever runs the resolver beside the agent gives the agent this variable, with the directory of the resolver's files. */
export const managedDirectoryVariable = 'RESOLVER_DIRECTORY'

export interface DnsSettingsSource {
  /**
   * Returns the DNS settings for the container that holds `leases`. Returns undefined if the container's DNS queries
   * would not reach the resolver.
   */
  settingsFor(
    leases: readonly Lease[],
  ): Record<'nameservers' | 'search', readonly string[]> | undefined
}

/** Extracts the agent's DNS addresses from its status, preferred address first. Undefined if DNS is off. */
export function dnsServersFromStatus(status: object): readonly string[] | undefined {
  return (status as { dns?: { nameservers: readonly string[] } | null }).dns?.nameservers
}

export interface DockerContainersView {
  /** The running containers, or undefined until Docker has listed them. A change makes a new array. */
  readonly containers: readonly DockerContainer[] | undefined
  /** The leased addresses whose containers Docker is about to describe. */
  readonly pendingAddresses: readonly string[]
  /** True while Docker is about to describe any container. */
  readonly isPending: boolean
  /** Calls the listener whenever one of these may have changed. */
  subscribe(listener: () => void): void
}

export interface DockerContainer {
  readonly name: string
  /** One of the container's addresses on starling's network. */
  readonly leased?: string | undefined
  /** The name servers given with `--dns`. */
  readonly resolvers: readonly string[]
  readonly endpoints: readonly {
    /** Empty for starling's network, and for Docker's default network, on which it resolves no names. */
    readonly network: string
    readonly addresses: readonly string[]
    readonly names: readonly string[]
  }[]
}

/** A container without declared networks, one with some, or one whose networks are internal. */
export type ContainerKind = 'plain' | 'member' | 'internal'

export interface SupersededCopy {
  readonly node: NodeId
  readonly project: string
  readonly service: string
}

/** The networks that Compose files give their containers. */
export interface DeclaredNetworksView {
  /** Docker describes a container only after its start. This is the strictest kind that it may turn out to be. */
  expectedKindOf(lease: Pick<Lease, 'mac'>): ContainerKind
  /** True for a container that must get no callers, because a copy on another host has replaced it and its data. */
  isSuperseded(lease: Lease): boolean
  /** This node's list of the name `composeListName`. */
  readonly ownList: PagedList
  /** The superseded copies of all hosts. A change makes a new array. */
  readonly superseded: readonly SupersededCopy[]
  /** The names in the files of this host's projects: each service, and the `nameWord` of each other name. */
  readonly projectNames: readonly (readonly [project: string, words: readonly string[]])[]
}

/**
 * The names of the cluster's reachable containers. A container is left out if its host is down or it has lost its
 * address.
 */
export interface ContainerNamesView {
  /** Changes whenever `all` may give a different result than before. */
  readonly revision: number
  /** Returns the node to which the address is routed. */
  ownerOf(address: Address): NodeId | undefined
  /** Lists all containers, or those with a name, or with a suffix such as `.shop`. Either reads every list. */
  all(word?: string): Iterable<ContainerNamesAndAddresses>
}

export interface ServicesView {
  /** Changes whenever the result of `all` changes. */
  readonly revision: number
  readonly size: number
  /**
   * Returns a service's addresses, or none if there is no such service. `name` includes the project but not the domain.
   */
  addressesOf(name: string): readonly Address[]
  /** Lists one service for each DNS name. Undefined while the services are being loaded or evaluated. */
  readonly dnsEntries: () => readonly ServiceDnsEntry[] | undefined
  all(): Iterable<ServiceView>
}

export interface ServiceDnsEntry {
  readonly name: string
  readonly addresses: readonly Address[]
  /** Set if containers of the same name come first, other than these backends of its own. */
  readonly yieldsExcept?: readonly Address[]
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
    /** Why the container is not ready, or is ready in only one address family. */
    readonly reason: string
  }[]
  /** The service's addresses on the LAN, each with the names of the nodes that currently answer for it. */
  readonly lan: readonly { readonly address: string; readonly holders: readonly string[] }[]
}

export interface ContainerNamesAndAddresses {
  readonly names: readonly string[]
  readonly addresses: readonly Address[]
  readonly node: NodeId
}
