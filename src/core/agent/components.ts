/**
 * Creates the agent's components, layer by layer. A lower layer calls a higher layer only through a callback passed
 * here.
 */

import { IpamSubsystem } from '../addresses/ipam-subsystem.ts'
import { AdmissionControl } from '../admission/admission-control.ts'
import { KeyRotation } from '../admission/key-rotation.ts'
import { TrustStore } from '../admission/trust-store.ts'
import { ClusterState } from '../claims/cluster-state.ts'
import { MembershipReporter } from '../claims/membership-reporter.ts'
import { SubnetClaimant } from '../claims/subnet-claimant.ts'
import { AntiEntropy } from '../gossip/anti-entropy.ts'
import {
  ClusterHealthCollector,
  type ClusterHealthCollectorDeps,
} from '../gossip/cluster-health-collector.ts'
import { ClusterJoiner } from '../gossip/cluster-joiner.ts'
import { DuplicateIdentityGuard } from '../gossip/duplicate-identity-guard.ts'
import { GossipEntryReceiver } from '../gossip/gossip-entry-receiver.ts'
import { JoinSponsor } from '../gossip/join-sponsor.ts'
import { LeaveAnnouncer } from '../gossip/leave-announcer.ts'
import { PeerOverlay } from '../gossip/peer-overlay.ts'
import { RecordPublisher } from '../gossip/record-publisher.ts'
import { Dataplane } from '../host/dataplane.ts'
import { KernelAccessForFeatures } from '../host/kernel-access-for-features.ts'
import { isSubnetOfPool } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import { HostInterfaces } from '../kernel/host-interfaces.ts'
import { killSwitchTable } from '../kernel/tables/kill-switch.ts'
import { ContainerListReplicator } from '../lists/container-list-replicator.ts'
import { EvictionTracker } from '../liveness/eviction-tracker.ts'
import { HostInventory } from '../liveness/host-inventory.ts'
import { LivenessTracker } from '../liveness/liveness-tracker.ts'
import { requireEncryptionOnceAllAreReady } from '../paths/encryption/require-encryption.ts'
import { PathFinder } from '../paths/path-finder.ts'
import { ConnectedPeers } from '../records/connected-peers.ts'
import { OwnRecord, type PartialNodeRecord } from '../records/own-record.ts'
import { OwnStateStore } from '../records/own-state-store.ts'
import { recordUnlessTombstone } from '../records/record.ts'
import { RecordDiskCache } from '../records/record-disk-cache.ts'
import { type RecordChange, RecordMap, type RecordMapLimits } from '../records/record-map.ts'
import { SettingsRollout } from '../records/settings-rollout.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { ReportedProblems } from '../step/reported-problems.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { StoredState } from '../vocabulary/effect.ts'
import { CommandHandler } from './command-handler.ts'
import type { Base, FeatureStateMachineFactory, ProblemDetector } from './feature-state-machine.ts'

export interface AgentConfig extends CoreConfig {
  /** Factories for the state machines of the enabled features. */
  readonly stateMachines?: readonly FeatureStateMachineFactory[]
  /** Checks that run only while a feature is disabled, to detect problems caused by its absence. */
  readonly offChecks?: readonly ProblemDetector[]
}

/**
 * Callbacks that involve many components. The agent implements them, because it defines the order in which components
 * run.
 */
interface AgentCallbacks {
  onRecordChange(change: RecordChange): void
  onJoined(): void
  /** Brings the contents of this node's record up to date by applying any pending changes. */
  applyPendingChanges(): void
  ownHealth: ClusterHealthCollectorDeps['ownHealth']
}

const publishJitterMs = 1_000

export type AgentComponents = ReturnType<typeof createAgentComponents>

export function createAgentComponents(
  context: AgentContext,
  config: AgentConfig,
  restored: StoredState,
  callbacks: AgentCallbacks,
) {
  const former = recordUnlessTombstone(restored.own.entry)
  const peers = new ConnectedPeers()
  const host = new HostInterfaces()
  const trust = new TrustStore(config, restored.own)
  const own = new OwnRecord(config, trust, restored.own, context.now)
  const store: OwnStateStore = new OwnStateStore(context, restored.own, () => {
    const { fallbackRelays } = finder.paths
    return {
      ...own.stateToStore,
      gateways: dataplane.resources.bridge.addedGateways,
      ...(fallbackRelays.length > 0 && { detours: fallbackRelays }),
      ...rotation.progressToStore,
      ...staged.stateToStore,
    }
  })
  const records = new RecordMap(
    config.timing.tombstoneMs,
    recordMapLimitsOf(config),
    callbacks.onRecordChange,
  )
  const cache = new RecordDiskCache(context, records)
  const lists = new ContainerListReplicator(context, restored, {
    records,
    peers,
    hasPendingRoutes: (): boolean =>
      !(dataplane.router.isSettled && dataplane.router.states.areAllRoutesInUse),
    isAlive: (node): boolean => liveness.stateOf(node) === 'alive',
  })
  const known = { records, cache, lists, peers, trust, own, store }

  // Publishes this node's record after a random delay. Key rotations and cluster-wide setting changes complete on
  // every node at about the same time, so without the delay all nodes would publish at once.
  const publishLater = () => publisher.scheduleNonUrgentPublish(publishJitterMs * context.rng())
  const staged: SettingsRollout = new SettingsRollout(context, { ...known, publishLater })

  const onNodesExpelled = () => overlay.recomputeIn(0)
  const admission: AdmissionControl = new AdmissionControl(context, trust, {
    ...known,
    reevaluateClaims: (prefixes) => cluster.reevaluateHolders(prefixes),
    onNodesExpelled,
  })
  const rotation: KeyRotation = new KeyRotation(context, {
    ...known,
    publishLater,
    onNodesExpelled,
  })
  const scheduleAutoEviction = () => evictions.scheduleAutoEviction()
  const liveness: LivenessTracker = new LivenessTracker(context, {
    ...known,
    scheduleAutoEviction,
    nodesPendingEviction: () => evictions.pending.keys(),
    reselectRoutes: (prefixes) => cluster.scheduleRouteReview(prefixes),
    refuteFailureReports: (by) => publisher.refuteFailureReports(by),
    publishWithdrawalIn: (delayMs) => publisher.scheduleNonUrgentPublish(delayMs),
    recomputePeersIn: (delayMs) => overlay.recomputeIn(delayMs),
    onUnreachableFromHere: (node) => finder.nat.site.splitSiteFrom(node),
  })
  const inventory = new HostInventory(context, records, scheduleAutoEviction)
  const evictions: EvictionTracker = new EvictionTracker(context, { ...known, liveness, inventory })

  const cluster = new ClusterState(context, records, trust, peers, (node) =>
    evictions.pending.has(node),
  )
  const members = new MembershipReporter(context, records, peers)
  const localNetworks = (pool: Prefix) => dataplane.router.locals.prefixesUsedByHost(pool)
  const membership = {
    ...known,
    admission,
    rotation,
    liveness,
    inventory,
    evictions,
    cluster,
    members,
  }
  const claimant: SubnetClaimant = new SubnetClaimant(
    context,
    { ...membership, localNetworks },
    former?.claims ?? [],
  )

  const contents = (): PartialNodeRecord => ({
    claims: claimant.claims,
    exclusions: claimant.exclusions,
    witnessed: cluster.holderTracker.ownVotes,
    observed: liveness.ownFailureReports,
    ...addresses.keptAddresses.recordFields,
  })
  const scheduleEarlyRound = () => antiEntropy.scheduleEarlyRound()
  const publisher: RecordPublisher = new RecordPublisher(context, own, {
    ...known,
    scheduleEarlyRound,
    holderTracker: cluster.holderTracker,
    collectRecordFields: () => {
      callbacks.applyPendingChanges()
      return contents()
    },
    onPublished: () => commands.replyToPending('published'),
  })
  const leaveAnnouncer = new LeaveAnnouncer(context, peers)
  const reports = new ReportedProblems(context, (report) => !joiner.isFormerSeed(report))
  const joiner: ClusterJoiner = new ClusterJoiner(
    context,
    { ...membership, reports },
    callbacks.onJoined,
  )
  const identity = new DuplicateIdentityGuard(context, { ...known, publisher, joiner }, former)
  const sponsor = new JoinSponsor(context, { ...membership, claimant })
  const overlay = new PeerOverlay(context, { ...membership, joiner })
  const gossip = {
    ...membership,
    claimant,
    publisher,
    leaveAnnouncer,
    joiner,
    identity,
    sponsor,
    overlay,
  }
  const receiver = new GossipEntryReceiver(context, { ...gossip, staged, scheduleEarlyRound })
  const antiEntropy: AntiEntropy = new AntiEntropy(context, { ...gossip, receiver })
  const survey = new ClusterHealthCollector(context, {
    ...membership,
    ownHealth: callbacks.ownHealth,
  })

  const finder: PathFinder = new PathFinder(context, {
    ...membership,
    host,
    routes: () => dataplane.router,
    readinessToProbe: (path, candidate) => dataplane.resources.readinessToProbe(path, candidate),
    isBusy: () => dataplane.isBusy,
  })
  requireEncryptionOnceAllAreReady({
    staged,
    own,
    liveness,
    finder,
    killSwitchAtStart: restored.tables?.get(killSwitchTable.name),
    hasDevice: () => dataplane.resources.hasWireguardDevice,
  })
  const dataplane: Dataplane = new Dataplane(context, { ...gossip, host, finder })
  const addresses: IpamSubsystem = new IpamSubsystem(
    context,
    { ...gossip, dataplane },
    restored.leases,
  )
  const featureViews: Base['featureViews'] = {}
  const components = {
    ...gossip,
    ...addresses,
    antiEntropy,
    survey,
    staged,
    finder,
    dataplane,
    offered: featureViews,
  }
  const base: Base = {
    cluster,
    liveness,
    lists,
    own,
    peers,
    tablesAtStart: restored.tables,
    staged,
    featureViews,
    ipam: addresses.ipam,
    paths: finder.paths,
    kernel: new KernelAccessForFeatures(context, dataplane),
  }

  const features = (config.stateMachines ?? []).map((create) => create(context, base))
  Object.assign(featureViews, ...features.map(({ view }) => view))
  const commands: CommandHandler = new CommandHandler(context, components)
  const { offChecks = [] } = config
  return {
    ...components,
    base,
    context,
    reports,
    receiver,
    addresses,
    features,
    offChecks,
    commands,
    contents,
  }
}

const recordMapLimitsOf = ({ limits: { nodes }, pools }: CoreConfig): RecordMapLimits => ({
  nodes,
  tombstones: 2 * nodes,
  isPoolSubnet: (prefix) => pools.some((pool) => isSubnetOfPool(pool, prefix)),
})
