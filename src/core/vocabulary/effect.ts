/**
 * The actions (effects) that the core can ask the runtime to perform. They run in order, except that the effects of
 * features and log messages come last.
 */

import type {
  ContainerLivenessQuery,
  Lease,
  LeaseChange,
  StoredLeases,
} from '../addresses/lease.ts'
import type { KeyRotationProgress } from '../admission/keyring.ts'
import type { Address, Family } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { ResourceReconcileRequest } from '../kernel/resources.ts'
import type {
  EffectiveRouteQuery,
  IpAddressOnInterface,
  NeighbourQuery,
  NextHopQuery,
  RouteChange,
} from '../kernel/route.ts'
import type { NftSetElements } from '../kernel/tables/table.ts'
import type { UplinkQuery } from '../kernel/uplink.ts'
import type { PagedList } from '../lists/pages.ts'
import type { StoredRelayChoice } from '../paths/path-to-peer.ts'
import type { ProbeBatch } from '../paths/probe.ts'
import type { NodeId, SignedEntry } from '../records/record.ts'
import type { DiscoveredHost } from './event.ts'
import type { NodeHealth } from './health.ts'
import type { FailureCode, LogNote } from './note.ts'
import type { SignedEntryWithTtl, SyncMessage } from './sync-message.ts'

/**
 * The result of gossipsub's validation. Only accepted messages are forwarded, and rejected ones lower the sender's
 * score.
 */
export type GossipVerdict = 'accept' | 'ignore' | 'reject'

/** The part of a node's state that must survive a restart. */
export interface OwnNodeState {
  /** The last record or tombstone that the node wrote, if any. */
  readonly entry: SignedEntry | undefined
  readonly incarnation: number
  /**
   * The prefixes that the operator has told this node to announce in addition to its subnets. Includes only those
   * added by a command, not those in the configuration.
   */
  readonly announced: readonly Prefix[]
  /** The addresses that this agent added to the host's interfaces. Containers use them as their gateways. */
  readonly gateways: readonly IpAddressOnInterface[]
  readonly detours?: readonly StoredRelayChoice[]
  readonly certificate?: Uint8Array
  /**
   * Signed credentials to remember: the operator's revocations, and certificates that prove that a join token has been
   * used.
   */
  readonly credentials?: readonly Uint8Array[]
  readonly rotation?: KeyRotationProgress
  /** The settings whose cluster-wide rollout is complete, and which this node now enforces. */
  readonly inEffect?: readonly string[]
}

/** The container lists that one node publishes, each with its list name. */
export interface StoredContainerLists {
  readonly node: NodeId
  readonly lists: readonly (readonly [name: string, list: PagedList])[]
}

export interface StoredState {
  readonly own: OwnNodeState
  readonly known: readonly SignedEntryWithTtl[]
  readonly lists?: readonly StoredContainerLists[]
  /** The tables that the last run has left in the kernel, by name. Only tables with `enforces` are read. */
  readonly tables?: ReadonlyMap<string, NftSetElements>
  /** The stored leases, or an error message that explains why they cannot be read and what to do. */
  readonly leases: StoredLeases | string
}

/** The parts of the state whose latest changes may not be on the disk yet. */
export interface UnsavedState {
  readonly own: OwnNodeState | undefined
  readonly known: readonly SignedEntryWithTtl[]
  readonly lists: readonly StoredContainerLists[]
}

export type CommandResult =
  | {
      readonly ok: true
      readonly message: string
      /** The leases that were granted or released. */
      readonly leases?: readonly Lease[]
      /** Set in the reply to `leave` if no other node confirmed that this node has left. */
      readonly isUnconfirmed?: true
      /** The health of each node, in reply to the `survey` command. */
      readonly health?: readonly NodeHealth[]
      /** The age of the reports in `health`, if they come from an earlier survey. */
      readonly ageMs?: number
    }
  /** A failure. `code` is a stable identifier for programs, and `message` tells the operator what to do. */
  | { readonly ok: false; readonly code: FailureCode; readonly message: string }

export type CommandRefusal = Extract<CommandResult, { ok: false }>

export const successResult = (message: string): CommandResult => ({ ok: true, message })
export const refusalResult = (code: FailureCode, message: string): CommandRefusal => ({
  ok: false,
  code,
  message,
})

export interface DesiredPeerConnection {
  readonly id: NodeId
  readonly addresses: readonly string[]
  /** True if this node monitors the peer for failure, and so must notice a lost connection within seconds. */
  readonly watched: boolean
  /**
   * Makes this node dial the peer, because the peer may be unable to reach this node through NAT. Normally the node
   * with the lower id dials.
   */
  readonly mustDial?: true
}

/**
 * The effects that are handled by the adapters of optional features. Each feature adds its effects by extending this
 * interface in its `core/` folder.
 */
export interface FeatureEffects {
  base:
    | { readonly type: 'lease-granted'; readonly lease: Lease }
    | { readonly type: 'lease-released'; readonly lease: Lease }
    | { readonly type: 'bridge-configured' }
}

export type FeatureEffect = FeatureEffects[keyof FeatureEffects]

export type Effect =
  /**
   * Stores this node's state. The core waits for the `own-persisted` event before it stores the state again. Other
   * effects do not wait for the write.
   */
  | { readonly type: 'persist-own'; readonly own: OwnNodeState }
  /** Writes the cache of known records. The write may be lost, but must be atomic. Nothing waits for it. */
  | { readonly type: 'persist-known'; readonly known: readonly SignedEntryWithTtl[] }
  /** Replaces the stored container lists of one node. The next write is issued only after `lists-persisted`. */
  | ({ readonly type: 'persist-lists' } & StoredContainerLists)
  /**
   * Stores the lease changes atomically. Answered by `leases-persisted`. The next lease write waits for that answer,
   * but other effects do not.
   */
  | {
      readonly type: 'persist-leases'
      readonly changes: readonly LeaseChange[]
      /** True if the stored leases are unreadable, and must be moved aside and replaced by `changes`. */
      readonly anew: boolean
    }
  /** Checks whether these containers still exist. Answered by `containers-inspected`. */
  | { readonly type: 'inspect-containers'; readonly questions: readonly ContainerLivenessQuery[] }
  /** Probes these addresses on the bridge by ARP or NDP. Answered by `addresses-probed`. */
  | { readonly type: 'probe-addresses'; readonly questions: readonly NeighbourQuery[] }
  /** Finds out which of these addresses are in use on the bridge. Answered by `bridge-scanned`. */
  | { readonly type: 'scan-bridge'; readonly questions: readonly NeighbourQuery[] }
  /** Flushes the neighbour cache entries of these addresses, because they have been granted to new containers. */
  | { readonly type: 'forget-neighbours'; readonly addresses: readonly Address[] }
  /** Enables or disables connections to other nodes. The transport starts offline, but always listens on its port. */
  | { readonly type: 'go-online'; readonly isOnline: boolean }
  | { readonly type: 'publish'; readonly entry: SignedEntry }
  | { readonly type: 'verdict'; readonly id: number; readonly verdict: GossipVerdict }
  | { readonly type: 'send'; readonly peer: NodeId; readonly message: SyncMessage }
  /** Closes all connections to a peer that is not admitted to the cluster, or that this node no longer needs. */
  | { readonly type: 'disconnect'; readonly peer: NodeId }
  | { readonly type: 'digest'; readonly root: string }
  /** The complete list of peers to stay connected to. If a connection to any other peer closes, it is not reopened. */
  | { readonly type: 'connect'; readonly peers: readonly DesiredPeerConnection[] }
  /**
   * Discovers other nodes on the interface named `link`. The name is empty if the host has no uplink. Results arrive
   * in the event `neighbours-found`.
   */
  | {
      readonly type: 'discover'
      readonly link: string
      readonly nextHops: readonly Address[]
    }
  /** The complete list of discovered hosts that the transport must keep dialling until they are connected. */
  | { readonly type: 'seek'; readonly neighbours: readonly DiscoveredHost[] }
  /** Makes a new connection to the peer, even if there is one. Answered by `peer-probed`. */
  | {
      readonly type: 'probe-peer'
      readonly peer: NodeId
      readonly addresses: readonly string[]
    }
  /**
   * Tests whether a connected peer accepts incoming connections, without disturbing the existing connection. Answered
   * by `dialled-back`.
   */
  | { readonly type: 'dial-back'; readonly peer: NodeId; readonly addresses: readonly string[] }
  /** Applies changes to the kernel's routing table. Answered by `routes-applied`. */
  | { readonly type: 'apply-routes'; readonly changes: readonly RouteChange[] }
  /** Reads the kernel's routes, interfaces and addresses. Answered by `kernel-dumped` or `kernel-unreadable`. */
  | { readonly type: 'dump-kernel' }
  /** Asks the kernel which interface leads to each next hop. Answered by `next-hops-looked-up`. */
  | { readonly type: 'look-up-next-hops'; readonly questions: readonly NextHopQuery[] }
  /**
   * Asks the kernel which route it actually uses for each destination. Results arrive in the event `usage-looked-up`.
   */
  | { readonly type: 'look-up-usage'; readonly questions: readonly EffectiveRouteQuery[] }
  /**
   * Finds the interface and addresses through which other hosts reach this host, ignoring addresses in `subnets`.
   * Answered by `uplink-located` or `kernel-unreadable`.
   */
  | ({ readonly type: 'locate-uplink' } & UplinkQuery)
  /** Brings a kernel resource into its desired state, one request at a time per resource. Answered by `reconciled`. */
  | ({ readonly type: 'reconcile' } & ResourceReconcileRequest)
  /**
   * Sends probes that test the path to another host. The sending socket stays open, and also answers other hosts'
   * probes. Each reply causes a `probe-echoed` event, and a failure to send causes `probes-blocked`.
   */
  | ({ readonly type: 'send-probes' } & ProbeBatch)
  /** Reads which prefixes have had traffic recently. Answered by `activity-read`. */
  | { readonly type: 'read-activity'; readonly families: readonly Family[] }
  | { readonly type: 'reply'; readonly id: number; readonly result: CommandResult }
  | { readonly type: 'feature'; readonly effect: FeatureEffect }
  | { readonly type: 'note'; readonly note: LogNote }
  /**
   * Exits the process once all earlier effects have run. The exit code is 0 if the node has left the cluster. In any
   * other case, a log message gives the reason.
   */
  | { readonly type: 'stop'; readonly exitCode: number }
