/** Everything that can happen to an agent. */

import type {
  AddressInUse,
  ContainerAttachment,
  ContainerLivenessResult,
  LeaseDetails,
  LeaseRequest,
} from '../addresses/lease.ts'
import type { Keyring } from '../admission/keyring.ts'
import type { ReportedProblemFields } from '../codes/code.ts'
import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { ResourceReconcileResult } from '../kernel/resources.ts'
import type {
  EffectiveRouteResult,
  KernelChange,
  KernelDump,
  NeighbourScanResult,
  NextHopAnswer,
  RouteChangeResult,
} from '../kernel/route.ts'
import type { RecentTraffic } from '../kernel/tables/activity.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { PeerProbeResult } from '../liveness/ring-failure-detector.ts'
import type { ProbeBatch, ProbeReply } from '../paths/probe.ts'
import type { NodeId, SignedEntry } from '../records/record.ts'
import type { Problem } from './note.ts'
import type { SyncMessage } from './sync-message.ts'

/** An operator's command. The answer is one `reply` effect with the same id. */
export type AgentCommand =
  | { readonly type: 'announce'; readonly prefix: Prefix }
  | { readonly type: 'withdraw'; readonly prefix: Prefix }
  /** Leaves the cluster. With `force`, the node leaves even if its containers lose their addresses. */
  | { readonly type: 'leave'; readonly force?: boolean }
  /** Frees this node's subnet. The node then stays without a subnet until it receives the `claim` command. */
  | { readonly type: 'give-up'; readonly prefix: Prefix }
  | { readonly type: 'claim' }
  /** Removes another node from the cluster. `node` is a node id or a unique node name. */
  | { readonly type: 'evict'; readonly node: string }
  /** Removes all of the agent's routes from the kernel, and writes none until the next `resync`. */
  | { readonly type: 'purge' }
  | { readonly type: 'resync' }
  /** Installs credentials that the operator has signed: this node's certificate, or revocations of certificates. */
  | { readonly type: 'install'; readonly credentials: readonly Uint8Array[] }
  /** Switches to the cluster key that the operator has just written. */
  | { readonly type: 'switch-key'; readonly keyring: Keyring }
  /** Asks every node for its health. */
  | { readonly type: 'survey' }
  /** Starts an anti-entropy exchange with every connected peer that may be out of sync. */
  | { readonly type: 'probe' }
  /**
   * Leases addresses to a container interface (attachment). Answered with the leases once they are stored. Repeating
   * the request gives the same answer.
   */
  | { readonly type: 'allocate'; readonly request: LeaseRequest }
  /**
   * Releases the leases of a container interface (attachment). The reply is sent once the release is on disk, and
   * lists the released leases, if any.
   */
  | {
      readonly type: 'release'
      readonly attachment: ContainerAttachment
      /**
       * If set, only this address is released. The command fails if the container's lease is for a different address.
       */
      readonly address: Address | undefined
    }
  /** Updates a lease with details that the container runtime did not supply when it requested the address. */
  | {
      readonly type: 'describe'
      readonly attachment: ContainerAttachment
      readonly address: Address
      readonly details: LeaseDetails
    }
  /**
   * Recreates missing leases for the addresses in `held`, which are known to be in use. Once the leases are stored,
   * the reply lists them.
   */
  | { readonly type: 'adopt'; readonly held: readonly AddressInUse[] }

/** The events that features handle. Each feature extends this interface in its `core/` folder. */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended from another file
export interface FeatureEvents {}

export type FeatureEvent = FeatureEvents[keyof FeatureEvents]

export type AgentEvent =
  | FeatureEvent
  | { readonly type: 'started' }
  /** The deadline from `nextDeadline` is due. */
  | { readonly type: 'deadline' }
  | { readonly type: 'command'; readonly id: number; readonly command: AgentCommand }
  | {
      readonly type: 'peer-connected'
      readonly peer: NodeId
      readonly address: string
      /** The peer's certificate from the handshake. Set only if this node requires certificates. */
      readonly certificate?: Uint8Array
      /** The id of the cluster key that protects the connection. */
      readonly keyId?: string
    }
  | { readonly type: 'peer-disconnected'; readonly peer: NodeId }
  /** A connected peer missed a heartbeat. The peer stays overdue until any message arrives from it. */
  | { readonly type: 'peer-overdue'; readonly peer: NodeId }
  /** This process is short of CPU time: a turn of its event loop took too long. */
  | { readonly type: 'starved' }
  | { readonly type: 'peer-probed'; readonly peer: NodeId; readonly answer: PeerProbeResult }
  | {
      readonly type: 'dialled-back'
      readonly peer: NodeId
      readonly addresses: readonly string[]
      readonly answer: PeerProbeResult
    }
  /**
   * The peer proved its identity, but is not authorized to join the cluster. `certificate` is the certificate that it
   * presented, or empty if it had none.
   */
  | {
      readonly type: 'peer-refused'
      readonly peer: NodeId
      readonly address: string
      readonly certificate: Uint8Array
    }
  /**
   * The complete list of nodes recently discovered on the LAN. The list is unverified, so use it only to choose
   * addresses to dial.
   */
  | { readonly type: 'neighbours-found'; readonly neighbours: readonly DiscoveredHost[] }
  /** The complete list of hosts known to the orchestrator, such as Kubernetes. */
  | { readonly type: 'hosts-listed'; readonly hosts: readonly InventoryHost[] }
  /** The process at `address` is another agent with the same node id as this one. */
  | { readonly type: 'self-met'; readonly address: Address }
  /**
   * Every configured seed (an address to join through) leads to this node itself, so it need not wait for another node
   * to answer.
   */
  | { readonly type: 'seeds-are-self' }
  /**
   * A node's record or tombstone arrived by gossip, complete and validly signed. The core answers with one `verdict`
   * effect with the same id.
   */
  | {
      readonly type: 'gossip-received'
      readonly id: number
      readonly from: NodeId
      readonly entry: SignedEntry
    }
  | { readonly type: 'sync-received'; readonly peer: NodeId; readonly message: SyncMessage }
  | { readonly type: 'digest-received'; readonly peer: NodeId; readonly root: string }
  | { readonly type: 'kernel-dumped'; readonly dump: KernelDump }
  /** Dumping the kernel's network state failed. The dump will be retried. */
  | { readonly type: 'kernel-unreadable'; readonly reason: string }
  | { readonly type: 'kernel-changed'; readonly changes: readonly KernelChange[] }
  /**
   * Netlink notifications were lost, because the socket overflowed or its reader died. The kernel's state must be read
   * again in full.
   */
  | { readonly type: 'kernel-overrun'; readonly reason: string }
  | { readonly type: 'routes-applied'; readonly results: readonly RouteChangeResult[] }
  | { readonly type: 'next-hops-looked-up'; readonly answers: readonly NextHopAnswer[] }
  | { readonly type: 'usage-looked-up'; readonly answers: readonly EffectiveRouteResult[] }
  | { readonly type: 'uplink-located'; readonly uplink: Uplink }
  | {
      readonly type: 'reconciled'
      readonly resource: string
      readonly outcome: ResourceReconcileResult
    }
  | ({ readonly type: 'probe-echoed' } & ProbeReply)
  /** The probes never left this host. `error` gives the cause, or is empty in a dry run, which sends nothing. */
  | { readonly type: 'probes-blocked'; readonly probes: ProbeBatch; readonly error: string }
  /** Datagrams arrive faster than the agent reads them, so the kernel may have dropped probes and echoes. */
  | { readonly type: 'probes-overrun' }
  | ({ readonly type: 'activity-read'; readonly error?: string } & RecentTraffic)
  /** Another program changed the host's firewall and may have removed our rules. */
  | { readonly type: 'firewall-changed' }
  /** The result of the last `persist-own` effect. This node's state is on disk unless `error` is set. */
  | { readonly type: 'own-persisted'; readonly error?: string | undefined }
  | { readonly type: 'lists-persisted'; readonly error?: string | undefined }
  /**
   * The result of the last `persist-leases` effect. If `error` is set, none of its changes were stored. Otherwise all
   * were.
   */
  | { readonly type: 'leases-persisted'; readonly error?: string | undefined }
  | { readonly type: 'containers-inspected'; readonly answers: readonly ContainerLivenessResult[] }
  /** The result of `probe-addresses`. `silent` holds the addresses that gave no ARP or NDP reply. */
  | { readonly type: 'addresses-probed'; readonly silent: readonly Address[] }
  /** The result of scanning the container bridge for addresses in use. `scan` is absent if the scan failed. */
  | { readonly type: 'bridge-scanned'; readonly scan?: NeighbourScanResult }
  /** An adapter reports that a problem has begun or ended. */
  | { readonly type: 'problem-reported'; readonly report: ProblemReport }

export interface InventoryHost {
  /** The host's node name. */
  readonly name: string
  /** The host's addresses, in order of preference. */
  readonly addresses: readonly string[]
  /** The subnets that the orchestrator assigned to the host. */
  readonly subnets: readonly Prefix[]
  /**
   * The host's state according to the orchestrator. `serving` means that the host is ready and that starling has run on
   * it.
   */
  readonly state: 'serving' | 'ready' | 'unready'
}

export interface DiscoveredHost {
  /** The host's IP address. A link-local IPv6 address includes its zone, as in `fe80::1%eth0`. */
  readonly address: string
  readonly port: number
  /** Set if the host comes from the orchestrator's inventory rather than from LAN discovery. */
  readonly isListed?: true
}

/** A problem that an adapter found. `active: false` clears the problem with the same code and subject. */
export interface ProblemReport extends ReportedProblemFields {
  readonly code: Extract<Problem, ReportedProblemFields>['code']
  readonly active: boolean
  /** Set if the problem concerns a host that was discovered on the LAN rather than configured. */
  readonly heard?: true
  /** The handshake showed that the two hosts do not have the same cluster key. */
  readonly keysDiffer?: true
}
