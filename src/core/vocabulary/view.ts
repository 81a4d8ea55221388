/** The state that an agent shows to the API and to the simulator's checkers. */

import type { ContainerAttachment, Lease, ReleasedAddress } from '../addresses/lease.ts'
import type { AdmissionMode } from '../admission/credential.ts'
import type { LockedOutNode } from '../admission/keyring.ts'
import type { ClaimPrecedenceRule } from '../claims/prefix-ownership.ts'
import type { RouteRefusalReason } from '../codes/refusal.ts'
import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { EncapsulationReason, KernelRoute, RouteTarget } from '../kernel/route.ts'
import type { Liveness } from '../liveness/failure-report-store.ts'
import type { OffLinkNextHopDiagnosis, PathView } from '../paths/path-view.ts'
import type { NodeId, NodeRecord, SubnetClaim } from '../records/record.ts'
import type { WhyRouteIsUnused } from '../routing/effective-route-cache.ts'
import type { Problem } from './note.ts'

/** A read-only view of the agent's state. Each property is computed when it is read. */
export interface AgentView {
  readonly self: NodeId
  readonly name: string
  readonly cluster: string
  /** Who may join: anybody, holders of the cluster key, or holders of a certificate. */
  readonly admission: AdmissionMode
  /** The ids of the cluster keys that this node accepts, newest first. There are several during a key rotation. */
  readonly keyIds: readonly string[]
  readonly lockedOut: readonly LockedOutNode[]
  /** The settings that are not enforced yet, because some nodes are not ready for them. */
  readonly staged: readonly string[]
  /** The rules of the host's firewall that may drop some of the containers' packets. */
  readonly filteringRules: readonly string[]
  /** The name of the container bridge. Empty if the agent manages no bridge. */
  readonly bridge: string
  /** The interface that leads to other hosts. Empty until one is found. */
  readonly uplink: string
  readonly discovery: DiscoveryView | undefined
  /** True if the node has no seed addresses to join through and LAN discovery is off, so other nodes must dial it. */
  readonly looksForNobody: boolean
  /** The node starts as `joining`. After `starling purge`, it is `purged` until `starling resync`. */
  readonly phase: 'joining' | 'in-sync' | 'purged' | 'left'
  readonly incarnation: number
  readonly own: NodeRecord
  readonly claims: readonly SubnetClaimView[]
  readonly routes: readonly RouteView[]
  readonly nodes: readonly NodeView[]
  /** Lazy versions of `routes` and `nodes`, which compute each item when it is read. Refused announcements are only counted. */
  lazily?(): {
    readonly routes: Iterable<RouteView>
    readonly refusedLeftOut: number
    readonly nodes: Iterable<NodeView>
  }
  readonly problems: readonly Problem[]
  /** The digest of all node records known here. Nodes with equal digests have the same records. */
  readonly root: string
  readonly tombstones: number
  readonly fences: number
  readonly convergence: ConvergenceStatus
  readonly ipam: IpamView
  /** The leases that containers still hold in subnets that this node no longer owns. */
  readonly kept: readonly LeaseInFormerSubnetView[]
  /** If a feature is preventing containers from starting, returns the reason. Otherwise returns undefined. */
  readonly unready?: () => string | undefined
  /** Returns where a feature redirects packets for this address, or undefined if none does. */
  readonly translationOf?: (address: Address) => DnatExplanation | undefined
}

export interface DnatExplanation {
  /** Describes the packets' original destination address. The text completes the sentence "<address> is ...". */
  readonly text: string
  /** The addresses to which DNAT redirects the packets. Empty if the packets are rejected instead. */
  readonly targets: readonly Address[]
  /** Advice for the operator, for when there are no `targets` to forward packets to. */
  readonly fix: string
}

export interface DiscoveryView {
  readonly link: string
  /** The number of nodes discovered on the interface `link`. */
  readonly heard: number
}

export interface LeaseInFormerSubnetView {
  readonly lease: Lease
  /**
   * The node whose container has taken over the lease's address. Empty if the local container still owns the address.
   */
  readonly lostTo: string
}

/** A read-only view of address allocation. Its lists are built on demand. */
export interface IpamView {
  /** The subnets from which containers get their addresses: at most one for IPv4 and one for IPv6. */
  readonly subnets: readonly SubnetView[]
  leases(): readonly Lease[]
  resting(): readonly ReleasedAddress[]
  /** Returns the leases of one container interface, IPv4 first. */
  of(attachment: ContainerAttachment): readonly Lease[]
  at(address: Address): Lease | undefined
  /** Returns the lease that a released address had before its release. */
  lastAt(address: Address): ReleasedAddress | undefined
  /** How many addresses were granted again within a minute of their release. */
  readonly reusedEarly: number
}

/**
 * Address usage in one subnet. `resting` counts the addresses that were released and not yet reused. The counts, plus
 * the unused addresses in reserved ranges, add up to `size`.
 */
export interface SubnetView {
  readonly prefix: Prefix
  readonly gateway: Address
  readonly size: bigint
  readonly used: number
  /**
   * The number of addresses that cannot be granted, because containers of the subnet's previous owners still use them.
   */
  readonly withheld: number
  readonly resting: number
  /** The number of addresses that were never used and are available for automatic allocation. */
  readonly free: bigint
}

export interface ConvergenceStatus {
  readonly claimed: boolean
  readonly digestsEqual: boolean
  readonly kernelEqual: boolean
  /**
   * True once the testing of network paths to other nodes has settled: every new path has been tested, and every
   * failed path has finished trying its alternatives.
   */
  readonly pathsTested: boolean
  readonly converged: boolean
}

export interface SubnetClaimView {
  readonly claim: SubnetClaim
  readonly origin: NodeId
  readonly name: string
  /**
   * The outcome of this claim to a subnet:
   * - `winner`: the claim owns the subnet.
   * - `yielding`: the claim lost to another claim.
   * - `fenced`: the claim lost and is stale, because the cluster released the subnet after the claim was made.
   */
  readonly standing: 'winner' | 'yielding' | 'fenced'
  /**
   * If this claim lost a conflict: the name of the winning node (`to`) and the rule that decided the conflict (`by`).
   * Undefined if this claim won.
   */
  readonly lost: { readonly to: string; readonly by: ClaimPrecedenceRule } | undefined
  readonly own: boolean
}

export interface RouteView {
  readonly prefix: Prefix
  readonly origin: NodeId | undefined
  readonly name: string
  readonly kind: 'claim' | 'extra' | 'kept' | 'leftover'
  /** The target that the route should have. Undefined if the agent refuses to install the route. */
  readonly wanted: RouteTarget | undefined
  readonly kernel: KernelRoute | undefined
  readonly state: RouteState
  readonly refusal: RouteRefusalReason | undefined
  /**
   * What the route conflicts with, if the agent refuses to install it. The conflict may be with another node, or with
   * an address or network of this host. Empty if there is nothing to name.
   */
  readonly refusedFor: string
  /** Why the route uses a tunnel. Undefined if it uses none. */
  readonly wrapped?: EncapsulationReason | undefined
  readonly path?: PathView | undefined
  readonly offLink?: OffLinkNextHopDiagnosis | undefined
  /**
   * Why packets bypass the route. Set if another route takes them (`shadowed`), or if the route's link is down
   * (`dead`).
   */
  readonly shadow: WhyRouteIsUnused | undefined
  /** The kernel's error, if writing the route failed. */
  readonly error: string
}

export type RouteState =
  /** The route is in the kernel, and the kernel uses it. */
  | 'installed'
  /** The route is in the kernel, but another route overrides it for some or all packets. */
  | 'shadowed'
  /** The route is in the kernel, but its interface's link is down. */
  | 'dead'
  /** Not yet in the kernel. */
  | 'missing'
  | 'alien'
  | 'not-on-link'
  | 'refused'
  | 'failed'
  /**
   * Starling installed the route, but no longer wants it. It is removed once this node is in sync with the cluster.
   */
  | 'leftover'

export interface NodeView {
  readonly record: NodeRecord
  readonly self: boolean
  readonly connected: boolean
  readonly address: string
  /**
   * True if the last digest from the node shows the same cluster state as ours. Recent changes to container lists are
   * ignored. Undefined before the first comparison.
   */
  readonly digestEqual: boolean | undefined
  readonly liveness: Liveness
  /** When the local agent noticed that the node had failed, in ms since 1970. 0 while the node is alive. */
  readonly sinceMs: number
  readonly missedBy: readonly string[]
  /** One path for each address family that is routed to the node. */
  readonly paths: readonly PathView[]
}
