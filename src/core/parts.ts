/**
 * Creates the agent's components (parts), layer by layer. A lower layer calls a higher layer only through a callback
 * passed here.
 */

import { ContainerAddresses } from './addresses/addresses.ts'
import { AdmissionControl } from './admission/admission.ts'
import { KeyRotation } from './admission/key-rotation.ts'
import { TrustStore } from './admission/trust.ts'
import { SubnetClaimant } from './claims/claimant.ts'
import { ClusterState } from './claims/cluster.ts'
import { MembershipReporter } from './claims/membership-reporter.ts'
import { CommandHandler } from './commands.ts'
import type { CoreConfig } from './config.ts'
import type { StoredState } from './effect.ts'
import type { Base, FeaturePartFactory, ProblemCheckWhileFeatureIsOff } from './feature-part.ts'
import { AntiEntropy } from './gossip/anti-entropy.ts'
import { ClusterHealthCollector, type ClusterHealthCollectorDeps } from './gossip/health-survey.ts'
import { DuplicateIdentityGuard } from './gossip/identity.ts'
import { ClusterJoiner } from './gossip/joining.ts'
import { LeaveAnnouncer } from './gossip/leave-announcer.ts'
import { PeerOverlay } from './gossip/overlay.ts'
import { RecordPublisher } from './gossip/publisher.ts'
import { GossipEntryReceiver } from './gossip/receiver.ts'
import { SponsorOfJoiningNodes } from './gossip/sponsor.ts'
import { KernelAccessForFeatures } from './host/feature-kernel.ts'
import { HostKernel } from './host/kernel.ts'
import { isSubnetOfPool } from './ip/pool.ts'
import type { Prefix } from './ip/prefix.ts'
import { HostInterfaces } from './kernel/networks.ts'
import { ContainerListReplicator } from './lists/lists.ts'
import { EvictionTracker } from './liveness/evictions.ts'
import { HostInventory } from './liveness/inventory.ts'
import { LivenessTracker } from './liveness/liveness.ts'
import { requireEncryptionOnceAllAreReady } from './paths/encryption/stage.ts'
import { PathFinder } from './paths/path-finder.ts'
import { OwnRecord, type OwnRecordFields } from './records/own-record.ts'
import { OwnStateStore } from './records/own-state.ts'
import { ConnectedPeers } from './records/peers.ts'
import { recordUnlessTombstone } from './records/record.ts'
import { RecordCache } from './records/record-cache.ts'
import { type RecordChange, RecordMap, type RecordMapLimits } from './records/record-map.ts'
import { StagedSettings } from './records/staged-settings.ts'
import type { AgentContext } from './step/context.ts'
import { ReportedProblems } from './step/reported-problems.ts'

export interface AgentConfig extends CoreConfig {
  /** Factories for the components of the enabled features. */
  readonly parts?: readonly FeaturePartFactory[]
  /** Checks that run only while a feature is disabled, to detect problems caused by its absence. */
  readonly offChecks?: readonly ProblemCheckWhileFeatureIsOff[]
}

/**
 * Callbacks that involve many components. The agent implements them, because it defines the order in which components
 * run.
 */
interface AgentCallbacks {
  changed(change: RecordChange): void
  entered(): void
  /** Brings the contents of this node's record up to date by applying any pending changes. */
  settle(): void
  ownHealth: ClusterHealthCollectorDeps['ownHealth']
}

const spreadMs = 1_000

export type AgentComponents = ReturnType<typeof createAgentComponents>

export function createAgentComponents(
  context: AgentContext,
  config: AgentConfig,
  restored: StoredState,
  order: AgentCallbacks,
) {
  const former = recordUnlessTombstone(restored.own.entry)
  const peers = new ConnectedPeers()
  const host = new HostInterfaces()
  const trust = new TrustStore(config, restored.own)
  const own = new OwnRecord(config, trust, restored.own, context.now)
  const store: OwnStateStore = new OwnStateStore(context, restored.own, () => {
    const { detours } = finder.paths
    return {
      ...own.state,
      gateways: kernel.resources.bridge.gateways,
      ...(detours.length > 0 && { detours }),
      ...rotation.stored,
      ...staged.stored,
    }
  })
  const records = new RecordMap(config.timing.tombstoneMs, limitsOf(config), order.changed)
  const cache = new RecordCache(context, records)
  const lists = new ContainerListReplicator(context, restored, {
    records,
    peers,
    isRouting: (): boolean => !(kernel.router.settled && kernel.router.states.areInUse),
    isAlive: (node): boolean => liveness.of(node) === 'alive',
  })
  const known = { records, cache, lists, peers, trust, own, store }

  // Publishes this node's record after a random delay. Key rotations and cluster-wide setting changes complete on
  // every node at about the same time, so without the delay all nodes would publish at once.
  const publishLater = () => publisher.publishCalmlyIn(spreadMs * context.rng())
  const staged: StagedSettings = new StagedSettings(context, { ...known, publishLater })

  const expelled = () => overlay.recomputeIn(0)
  const admission: AdmissionControl = new AdmissionControl(context, trust, {
    ...known,
    reevaluate: (prefixes) => cluster.reevaluate(prefixes),
    expelled,
  })
  const rotation: KeyRotation = new KeyRotation(context, { ...known, publishLater, expelled })
  const reclaimSoon = () => endings.reclaimSoon()
  const liveness: LivenessTracker = new LivenessTracker(context, {
    ...known,
    reclaimSoon,
    ending: () => endings.pending.keys(),
    reselect: (prefixes) => cluster.touch(prefixes),
    refuteAbsence: (by) => publisher.refuteAbsence(by),
    retractIn: (delayMs) => publisher.publishCalmlyIn(delayMs),
    redrawIn: (delayMs) => overlay.recomputeIn(delayMs),
    unreachable: (node) => finder.nat.site.split(node),
  })
  const inventory = new HostInventory(context, records, reclaimSoon)
  const endings: EvictionTracker = new EvictionTracker(context, { ...known, liveness, inventory })

  const cluster = new ClusterState(context, records, trust, peers, (node) =>
    endings.pending.has(node),
  )
  const members = new MembershipReporter(context, records, peers)
  const locals = (pool: Prefix) => kernel.router.locals.inside(pool)
  const membership = {
    ...known,
    admission,
    rotation,
    liveness,
    inventory,
    endings,
    cluster,
    members,
  }
  const claimant: SubnetClaimant = new SubnetClaimant(
    context,
    { ...membership, locals },
    former?.claims ?? [],
  )

  const contents = (): OwnRecordFields => ({
    claims: claimant.claims,
    exclusions: claimant.exclusions,
    witnessed: cluster.tenure.witnessed,
    observed: liveness.observed,
    ...addresses.keeping.contents,
  })
  const spreadSoon = () => comparison.spreadSoon()
  const publisher: RecordPublisher = new RecordPublisher(context, own, {
    ...known,
    spreadSoon,
    tenure: cluster.tenure,
    contents: () => {
      order.settle()
      return contents()
    },
    published: () => commands.answer('published'),
  })
  const farewell = new LeaveAnnouncer(context, peers)
  const reports = new ReportedProblems(context, (report) => !joining.isFormerSeed(report))
  const joining: ClusterJoiner = new ClusterJoiner(
    context,
    { ...membership, reports },
    order.entered,
  )
  const identity = new DuplicateIdentityGuard(context, { ...known, publisher, joining }, former)
  const sponsor = new SponsorOfJoiningNodes(context, { ...membership, claimant })
  const overlay = new PeerOverlay(context, { ...membership, joining })
  const gossip = {
    ...membership,
    claimant,
    publisher,
    farewell,
    joining,
    identity,
    sponsor,
    overlay,
  }
  const receiver = new GossipEntryReceiver(context, { ...gossip, spreadSoon })
  const comparison: AntiEntropy = new AntiEntropy(context, { ...gossip, receiver })
  const survey = new ClusterHealthCollector(context, { ...membership, ownHealth: order.ownHealth })

  const finder: PathFinder = new PathFinder(context, {
    ...membership,
    host,
    routes: () => kernel.router,
    readiness: (path, candidate) => kernel.resources.readiness(path, candidate),
    isBusy: () => kernel.isBusy,
  })
  requireEncryptionOnceAllAreReady({
    staged,
    own,
    liveness,
    finder,
    hasDevice: () => kernel.resources.hasWireguardDevice,
  })
  const kernel: HostKernel = new HostKernel(context, { ...gossip, host, finder })
  const addresses: ContainerAddresses = new ContainerAddresses(
    context,
    { ...gossip, kernel },
    restored.leases,
  )
  const offered: Base['offered'] = {}
  const parts = { ...gossip, ...addresses, comparison, survey, staged, finder, kernel, offered }
  const base: Base = {
    cluster,
    liveness,
    lists,
    own,
    staged,
    offered,
    ipam: addresses.ipam,
    paths: finder.paths,
    kernel: new KernelAccessForFeatures(context, kernel),
  }

  const features = (config.parts ?? []).map((create) => create(context, base))
  Object.assign(offered, ...features.map(({ view }) => view))
  const commands: CommandHandler = new CommandHandler(context, parts)
  const { offChecks = [] } = config
  return {
    ...parts,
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

const limitsOf = ({ limits: { nodes }, pools }: CoreConfig): RecordMapLimits => ({
  nodes,
  remembered: 2 * nodes,
  isOurs: (prefix) => pools.some((pool) => isSubnetOfPool(pool, prefix)),
})
