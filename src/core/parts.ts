/**
 * Creates the agent's components (parts), layer by layer. A lower layer calls a higher layer only through a callback
 * passed here.
 */

import { Addresses } from './addresses/addresses.ts'
import { Admission } from './admission/admission.ts'
import { KeyRotation } from './admission/key-rotation.ts'
import { Trust } from './admission/trust.ts'
import { Claimant } from './claims/claimant.ts'
import { Cluster } from './claims/cluster.ts'
import { MemberReport } from './claims/members.ts'
import { Commands } from './commands.ts'
import type { CoreConfig } from './config.ts'
import type { StoredState } from './effect.ts'
import type { Base, CreatePart, OffCheck } from './feature-part.ts'
import { Comparison } from './gossip/comparison.ts'
import { Farewell } from './gossip/farewell.ts'
import { HealthSurvey, type HealthSurveyDeps } from './gossip/health-survey.ts'
import { Identity } from './gossip/identity.ts'
import { Joining } from './gossip/joining.ts'
import { Overlay } from './gossip/overlay.ts'
import { Publisher } from './gossip/publisher.ts'
import { Receiver } from './gossip/receiver.ts'
import { Sponsor } from './gossip/sponsor.ts'
import { FeatureKernel } from './host/feature-kernel.ts'
import { HostKernel } from './host/kernel.ts'
import { isSubnet } from './ip/pool.ts'
import type { Prefix } from './ip/prefix.ts'
import { Host } from './kernel/networks.ts'
import { Lists } from './lists/lists.ts'
import { Endings } from './liveness/endings.ts'
import { Inventory } from './liveness/inventory.ts'
import { LivenessJudge } from './liveness/liveness.ts'
import { stageEncryption } from './paths/encryption/stage.ts'
import { PathFinder } from './paths/path-finder.ts'
import { OwnRecord, type RecordContents } from './records/own-record.ts'
import { OwnStore } from './records/own-state.ts'
import { Peers } from './records/peers.ts'
import { recordIn } from './records/record.ts'
import { RecordCache } from './records/record-cache.ts'
import { type RecordChange, RecordMap, type RecordMapLimits } from './records/record-map.ts'
import { StagedSettings } from './records/staged-settings.ts'
import type { Context } from './step/context.ts'
import { ReportedProblems } from './step/reported-problems.ts'

export interface AgentConfig extends CoreConfig {
  /** The parts of the features that are on. */
  readonly parts?: readonly CreatePart[]
  /** The checks of the features that are off. */
  readonly offChecks?: readonly OffCheck[]
}

/**
 * Callbacks that involve many components. The agent implements them, because it defines the order in which components
 * run.
 */
interface Order {
  changed(change: RecordChange): void
  entered(): void
  /** Completes pending changes of the contents of this node's record. */
  settle(): void
  ownHealth: HealthSurveyDeps['ownHealth']
}

const spreadMs = 1_000

export type Parts = ReturnType<typeof createParts>

export function createParts(
  context: Context,
  config: AgentConfig,
  restored: StoredState,
  order: Order,
) {
  const former = recordIn(restored.own.entry)
  const peers = new Peers()
  const host = new Host()
  const trust = new Trust(config, restored.own)
  const own = new OwnRecord(config, trust, restored.own, context.now)
  const store: OwnStore = new OwnStore(context, restored.own, () => {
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
  const lists = new Lists(context, restored, {
    records,
    peers,
    isRouting: (): boolean => !(kernel.router.settled && kernel.router.states.areInUse),
    isAlive: (node): boolean => liveness.of(node) === 'alive',
  })
  const known = { records, cache, lists, peers, trust, own, store }

  // Add jitter, because all nodes finish a key rotation or a staged setting at about the same time.
  const publishLater = () => publisher.publishCalmlyIn(spreadMs * context.rng())
  const staged: StagedSettings = new StagedSettings(context, { ...known, publishLater })

  const expelled = () => overlay.drawIn(0)
  const admission: Admission = new Admission(context, trust, {
    ...known,
    judge: (prefixes) => cluster.judge(prefixes),
    expelled,
  })
  const rotation: KeyRotation = new KeyRotation(context, { ...known, publishLater, expelled })
  const reclaimSoon = () => endings.reclaimSoon()
  const liveness: LivenessJudge = new LivenessJudge(context, {
    ...known,
    reclaimSoon,
    ending: () => endings.pending.keys(),
    reselect: (prefixes) => cluster.touch(prefixes),
    refuteAbsence: (by) => publisher.refuteAbsence(by),
    retractIn: (delayMs) => publisher.publishCalmlyIn(delayMs),
    redrawIn: (delayMs) => overlay.drawIn(delayMs),
    unreachable: (node) => finder.nat.site.split(node),
  })
  const inventory = new Inventory(context, records, reclaimSoon)
  const endings: Endings = new Endings(context, { ...known, liveness, inventory })

  const cluster = new Cluster(context, records, trust, peers, (node) => endings.pending.has(node))
  const members = new MemberReport(context, records, peers)
  const locals = (pool: Prefix) => kernel.router.locals.inside(pool)
  const judged = { ...known, admission, rotation, liveness, inventory, endings, cluster, members }
  const claimant: Claimant = new Claimant(context, { ...judged, locals }, former?.claims ?? [])

  const contents = (): RecordContents => ({
    claims: claimant.claims,
    exclusions: claimant.exclusions,
    witnessed: cluster.tenure.witnessed,
    observed: liveness.observed,
    ...addresses.keeping.contents,
  })
  const spreadSoon = () => comparison.spreadSoon()
  const publisher: Publisher = new Publisher(context, own, {
    ...known,
    spreadSoon,
    tenure: cluster.tenure,
    contents: () => {
      order.settle()
      return contents()
    },
    published: () => commands.answer('published'),
  })
  const farewell = new Farewell(context, peers)
  const reports = new ReportedProblems(context, (report) => !joining.isFormerSeed(report))
  const joining: Joining = new Joining(context, { ...judged, reports }, order.entered)
  const identity = new Identity(context, { ...known, publisher, joining }, former)
  const sponsor = new Sponsor(context, { ...judged, claimant })
  const overlay = new Overlay(context, { ...judged, joining })
  const gossip = { ...judged, claimant, publisher, farewell, joining, identity, sponsor, overlay }
  const receiver = new Receiver(context, { ...gossip, spreadSoon })
  const comparison: Comparison = new Comparison(context, { ...gossip, receiver })
  const survey = new HealthSurvey(context, { ...judged, ownHealth: order.ownHealth })

  const finder: PathFinder = new PathFinder(context, {
    ...judged,
    host,
    routes: () => kernel.router,
    readiness: (path, candidate) => kernel.resources.readiness(path, candidate),
    isBusy: () => kernel.isBusy,
  })
  stageEncryption({
    staged,
    own,
    liveness,
    finder,
    hasDevice: () => kernel.resources.hasWireguardDevice,
  })
  const kernel: HostKernel = new HostKernel(context, { ...gossip, host, finder })
  const addresses: Addresses = new Addresses(context, { ...gossip, kernel }, restored.leases)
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
    kernel: new FeatureKernel(context, kernel),
  }

  const features = (config.parts ?? []).map((create) => create(context, base))
  Object.assign(offered, ...features.map(({ view }) => view))
  const commands: Commands = new Commands(context, parts)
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
  isOurs: (prefix) => pools.some((pool) => isSubnet(pool, prefix)),
})
