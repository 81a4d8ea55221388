/**
 * The interface through which an optional feature plugs a component (a `FeatureStateMachine`) into the core. That
 * component must follow the same rules as the core's own components.
 */

import type { Ipam } from '../addresses/ipam.ts'
import type { ClusterState } from '../claims/cluster-state.ts'
import type { KernelAccessForFeatures } from '../host/kernel-access-for-features.ts'
import type { Family } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { ContainerListReplicator } from '../lists/container-list-replicator.ts'
import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import type { PathToPeer } from '../paths/path-to-peer.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { NodeId } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { SettingsRollout } from '../records/settings-rollout.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { StoredState } from '../vocabulary/effect.ts'
import type { FeatureEvent } from '../vocabulary/event.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { AgentView } from '../vocabulary/view.ts'

export type FeatureStateMachineFactory = (context: AgentContext, base: Base) => FeatureStateMachine

/**
 * Returns the problems that are caused by a feature being turned off. It is called only when someone asks for the
 * agent's problems.
 */
export type ProblemDetector = (base: Base) => Problem[]

/** A read-only view of selected members of a class. */
type ReadonlyPick<Component, Members extends keyof Component> = Readonly<Pick<Component, Members>>

/**
 * The components of the routing agent that an optional feature may use. State is read-only, and changes go through named
 * methods.
 */
export interface Base {
  readonly cluster: ReadonlyPick<ClusterState, 'subnetOf' | 'holder' | 'ownerOf'> & {
    readonly records: ReadonlyPick<RecordMap, 'record' | 'records' | 'members' | 'size' | 'nameOf'>
    readonly ownership: ReadonlyPick<ClusterState['ownership'], 'claimants'>
    readonly keptAddressOwners: ReadonlyPick<ClusterState['keptAddressOwners'], 'isEmpty'>
  }
  readonly liveness: ReadonlyPick<LivenessTracker, 'stateOf' | 'outages'>
  readonly ipam: ReadonlyPick<
    Ipam,
    | 'containers'
    | 'watchContainers'
    | 'view'
    | 'isUnreadable'
    | 'isReserved'
    | 'addLeaseDetails'
    | 'setPreviousHolderLookup'
    | 'setReturnExpectation'
  >
  readonly kernel: KernelAccessForFeatures
  readonly lists: ReadonlyPick<
    ContainerListReplicator,
    'openOwnList' | 'subscribe' | 'hasDeliveredList' | 'isInSync' | 'stopAnnouncementDelayMsMax'
  >
  readonly own: ReadonlyPick<OwnRecord, 'uplink' | 'underlay' | 'extraPrefixes' | 'stateToStore'>
  readonly peers: ReadonlyPick<ConnectedPeers, 'has' | 'size' | 'hasCaughtUp'>
  readonly tablesAtStart: StoredState['tables']
  readonly paths: { get(node: NodeId, family: Family): Readonly<PathToPeer> | undefined }
  readonly staged: ReadonlyPick<SettingsRollout, 'add' | 'isWaiting'>
  /** The `view` objects of all enabled features, merged into one. It is empty until all features have been created. */
  readonly featureViews: Partial<AgentView>
}

export interface FeatureStateMachine {
  readonly view: Partial<AgentView>
  /**
   * True while some of the feature's state has yet to be written to the kernel. Until then, the agent does not count
   * as converged.
   */
  readonly isPending?: boolean
  /** Called for every feature event, including events that are meant for other features. */
  handle(event: FeatureEvent): void
  handleRecordChange(change: RecordChange): void
  /** Called when these prefixes may have a new owner, or when their host has gone down or come back. */
  handleTopologyChange(prefixes: readonly Prefix[]): void
  /** Called when this host's links, routes or nftables tables may have changed. */
  handleKernelChange?(): void
  /** Called when a path to another host may have stopped answering probes, or works again. */
  handlePathChange?(): void
  /**
   * Called when the conditions that a feature may be waiting for change:
   * - The kernel has been read for the first time, or the host's addresses have changed.
   * - `starling purge` has begun or ended.
   * - The other nodes' records or container lists have arrived after startup.
   * - A node has stopped responding, or responds again.
   */
  handleConditionsChange?(): void
  /**
   * Brings the feature's state up to date. The core calls this when:
   * - local address leases may have changed;
   * - this host's container lists were truncated;
   * - the other nodes' container lists have arrived;
   * - a command is waiting for kernel changes to finish.
   */
  flush(): void
}
