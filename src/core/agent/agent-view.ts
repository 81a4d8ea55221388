/** Builds the read-only view of the agent's state, which the operator's API and the simulator's checks read. */

import { formatPrefixOwner, validateAnnouncedPrefix } from '../claims/announced-prefix.ts'
import type { ClusterState } from '../claims/cluster-state.ts'
import { earliestValidTimestampMs } from '../claims/prefix-ownership.ts'
import { isAgentOrHostDown } from '../liveness/failure-report-store.ts'
import { toPathView } from '../paths/diagnosis.ts'
import { isUnsupportedVersion } from '../records/previous-release.ts'
import type { NodeId } from '../records/record.ts'
import { type AgentContext, flattenProblems, type ProblemsByTopic } from '../step/agent-context.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { AgentView, NodeView, SubnetClaimView } from '../vocabulary/view.ts'
import type { AgentComponents } from './components.ts'
import type { ConvergenceWatch } from './convergence-watch.ts'

/**
 * Creates the agent's read-only view, once per agent. Properties are computed on access, so each API call pays only for
 * what it reads.
 */
export function createAgentView(
  deps: AgentComponents,
  reported: ProblemsByTopic,
  convergence: ConvergenceWatch,
): AgentView {
  const { context } = deps
  const { config } = context
  const { cluster, publisher, joiner, dataplane, keptAddresses, admission, ipam } = deps
  const { records } = cluster
  const { own } = publisher
  const { rib, states } = dataplane.router
  return {
    self: config.self,
    name: config.name,
    cluster: config.cluster,
    admission: admission.trust.mode,
    bridge: config.bridge,
    looksForNobody: !(config.hasSeeds || config.isDiscoveryEnabled || config.hasInventory),
    ipam: ipam.view(),
    ...deps.offered,
    get lockedOut() {
      return deps.rotation.gate.lockedOut.nodes
    },
    get keyIds() {
      return deps.rotation.keyIds
    },
    get staged() {
      return own.staged.map(({ setting }) => setting)
    },
    get filteringRules() {
      return dataplane.resources.survey.filteringRules
    },
    get uplink() {
      return own.uplink.name
    },
    get discovery() {
      return config.isDiscoveryEnabled
        ? { link: own.uplink.name, heard: joiner.neighbourCount }
        : undefined
    },
    get phase() {
      return context.phase
    },
    get incarnation() {
      return own.incarnation
    },
    get own() {
      return own.preview(deps.contents())
    },
    get claims() {
      return buildClaimViews(context, cluster)
    },
    get routes() {
      return [...states.views()]
    },
    get nodes() {
      return [...buildNodeViews(context, deps)]
    },
    lazily: () => ({
      routes: states.views(rib.exceptRefusedAnnouncements()),
      refusedLeftOut: rib.refusedAnnouncementCount,
      nodes: buildNodeViews(context, deps),
    }),
    get problems() {
      const all = [...flattenProblems(reported), ...collectProblems(context, deps)]
      return [...all, ...convergence.problems(all)]
    },
    get root() {
      return records.root
    },
    get tombstones() {
      return records.tombstoneCount
    },
    get fences() {
      return records.fenceCount
    },
    get kept() {
      return keptAddresses.leases.map(({ lease, lostTo }) => ({
        lease,
        lostTo: lostTo === undefined ? '' : (records.record(lostTo)?.name ?? lostTo),
      }))
    },
    get convergence() {
      return convergence.status
    },
  }
}

function buildClaimViews(
  { config }: AgentContext,
  { ownership, records }: ClusterState,
): SubnetClaimView[] {
  const nameOf = (node: NodeId) => records.record(node)?.name
  return [...ownership.all()].map(({ claim, origin, standing, lostBy }) => {
    const winner = lostBy && ownership.holder(claim.prefix)?.origin
    return {
      claim,
      origin,
      name: nameOf(origin) ?? '',
      standing,
      lost: lostBy && { to: winner ? (nameOf(winner) ?? winner) : '', by: lostBy },
      own: origin === config.self,
    }
  })
}

function* buildNodeViews(
  { config, now, wallMs }: AgentContext,
  { cluster, peers, antiEntropy, liveness, finder }: AgentComponents,
): Generator<NodeView> {
  const { records } = cluster
  for (const node of [...records.members]) {
    const record = records.record(node)
    if (!record) continue
    const peer = peers.get(node)
    const { state = 'alive', since } = liveness.outages.get(node) ?? {}
    yield {
      record,
      self: node === config.self,
      connected: peer !== undefined,
      address: peer?.address ?? '',
      digestEqual: antiEntropy.hasSameRecords(node),
      liveness: state,
      sinceMs: since === undefined ? 0 : wallMs - (now - since),
      missedBy: state === 'alive' ? [] : liveness.reportersOf(node),
      paths: finder.paths
        .toNode(node)
        .flatMap((path) => toPathView(path, state, config, records) ?? []),
    }
  }
}

function collectProblems(context: AgentContext, deps: AgentComponents): Problem[] {
  const { admission, dataplane, leaks } = deps
  return [
    ...ownClockProblems(context),
    ...admission.problems(),
    ...deps.rotation.problems(),
    ...deps.staged.problems(),
    ...deps.lists.problems(),
    ...unsupportedPeers(deps),
    ...dataplane.router.states.problems,
    ...refusedAnnouncements(context, deps),
    ...leaks.problems(),
    ...deps.offChecks.flatMap((check) => check(deps.base)),
  ]
}

function ownClockProblems({ config, startedAt }: AgentContext): Problem[] {
  const isSet = startedAt + config.wallOffsetMs >= earliestValidTimestampMs
  return isSet ? [] : [{ code: 'clock-unset', node: undefined, name: config.name }]
}

/** A node that is down is reported as that, and its stored record may be older than what it will run. */
function unsupportedPeers({ cluster, liveness }: AgentComponents): Problem[] {
  const nodes = cluster.records
    .records()
    .filter(({ software }) => isUnsupportedVersion(software))
    .filter(({ origin }) => !isAgentOrHostDown(liveness.stateOf(origin)))
    .map(({ name }) => name)
  return nodes.length > 0 ? [{ code: 'version-unsupported', nodes: nodes.sort() }] : []
}

function refusedAnnouncements(
  { config }: AgentContext,
  { cluster, publisher }: AgentComponents,
): Problem[] {
  return publisher.own.extraPrefixes.flatMap((extra) => {
    const fault = validateAnnouncedPrefix(extra, config.self, config, cluster)
    if (!fault) return []
    const by = formatPrefixOwner(fault, (node) => cluster.records.record(node)?.name)
    return [{ code: 'announcement-refused', prefix: extra.text, why: fault.why, by }]
  })
}
