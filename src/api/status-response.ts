/** Converts the agent's read-only state (`AgentView`) to API messages. */

import { findProblemCauses } from '../core/codes/causes.ts'
import { type DiagnosticMessage, levelsBySeverity } from '../core/codes/code.ts'
import type { Address } from '../core/ip/address.ts'
import { gatewayOf } from '../core/ip/pool.ts'
import { contains } from '../core/ip/prefix.ts'
import { isEncapsulating, type KernelRoute, type RouteTarget } from '../core/kernel/route.ts'
import type { PathView } from '../core/paths/path-view.ts'
import type { NodeRecord } from '../core/records/record.ts'
import { unreachable } from '../core/step/invariant.ts'
import type {
  AgentView,
  NodeView,
  RouteState,
  RouteView,
  SubnetClaimView,
} from '../core/vocabulary/view.ts'
import { defaultNoteFormatter, type LogNoteFormatter } from '../messages/catalogue.ts'
import type { TimestampedLogNote } from '../ports/telemetry.ts'
import type * as api from '../wire/proto/starling.ts'
import { formatTimestamp, summarizeFormerSubnets, toSubnetUseInfo } from './lease-views.ts'
import { toArrayWithoutBlocking } from './to-array.ts'

export type LinkNamesByIndex = ReadonlyMap<number, string>

interface StatusSnapshot extends AgentView {
  /** How many refused routes are missing from `routes`. */
  readonly refusedLeftOut?: number
}

/**
 * Takes a snapshot of the agent's live state for a status response.
 *
 * Most fields are copied immediately, so a caller that has just waited for convergence sees the converged state. Only
 * the long lists of routes and nodes are copied asynchronously, to avoid blocking the event loop.
 */
export async function snapshotForStatus(view: AgentView): Promise<StatusSnapshot> {
  const names = Object.keys(view).filter((name) => !['claims', 'routes', 'nodes'].includes(name))
  const rest = Object.fromEntries(names.map((name) => [name, Reflect.get(view, name)]))
  // Reading all claims is slow. The status needs them only to describe the leases in `view.kept`, which is usually
  // empty.
  const claims = view.kept.length > 0 ? view.claims : []
  const lists = view.lazily?.() ?? { ...view, refusedLeftOut: 0 }
  const [routes, nodes] = await Promise.all([
    toArrayWithoutBlocking(lists.routes),
    toArrayWithoutBlocking(lists.nodes),
  ])
  return { ...(rest as AgentView), claims, routes, nodes, refusedLeftOut: lists.refusedLeftOut }
}

export function toStatusResponse(
  view: StatusSnapshot,
  uptimeMs: number,
  links: LinkNamesByIndex,
  describe: LogNoteFormatter,
): Omit<api.StatusResponse, 'inabilities'> {
  // Read these properties only once. Each is recomputed on every access, and there may be thousands of nodes.
  const { own, nodes, problems, routes, convergence } = view
  return {
    name: view.name,
    node: view.self,
    cluster: view.cluster,
    admission: view.admission,
    phase: view.phase,
    convergence,
    problems: toProblemInfoList({ problems, nodes }, describe),
    claims: own.claims.map(({ prefix, state }) => ({
      prefix: prefix.text,
      state,
      gateway: gatewayOf(prefix).text,
      pool: own.pools.find((pool) => contains(pool.prefix, prefix))?.prefix.text ?? '',
    })),
    announced: own.extras.map(({ text }) => text),
    nextHops: own.nextHops.map(({ text }) => text),
    // Count this node separately: it is not in `nodes` until it has published its first record.
    nodes: nodes.filter((node) => !node.self).length + 1,
    peersConnected: nodes.filter((node) => node.connected && !node.self).length,
    routes: routeCounts(routes, view.refusedLeftOut),
    paths: pathCounts(nodes),
    digest: view.root,
    tombstones: view.tombstones,
    incarnation: view.incarnation,
    software: own.software,
    uptimeMs: Math.round(uptimeMs),
    subnets: view.ipam.subnets.map(toSubnetUseInfo),
    bridge: view.bridge,
    uplink: view.uplink,
    missed: countUnresponsiveNodes(nodes),
    kept: summarizeFormerSubnets(view),
    discovery: view.discovery ?? null,
    looksForNobody: view.looksForNobody,
    ...summarizeDigestMismatches(nodes),
    openRoutes: convergence.kernelEqual
      ? []
      : routes
          .filter(({ state }) => state !== 'installed' && state !== 'refused')
          .slice(0, maxUnresolvedRoutesListed)
          .map((route) => toRouteInfo(route, view.phase, links)),
    versions: versionCounts(own.software, nodes),
    encryption: toEncryptionInfo(own, nodes),
    natAddress: own.nat?.outside.text ?? '',
    keyIds: view.keyIds,
    lockedOut: view.lockedOut,
    staged: view.staged,
    filteringRules: view.filteringRules,
    strangers: null,
  }
}

function toEncryptionInfo(
  { origin, wireguard }: NodeRecord,
  nodes: readonly NodeView[],
): api.EncryptionInfo | null {
  if (!wireguard) return null
  const { isRequired, publicKey, port, isUserspace, relays } = wireguard
  const others = nodes.flatMap(({ self, record }) => (self ? [] : record))
  return {
    mode: isRequired ? 'required' : 'on',
    publicKey,
    port,
    userspace: isUserspace,
    unencrypted: others.flatMap((other) => (other.wireguard ? [] : other.name)).sort(),
    relays: relays.map((relay) => others.find((other) => other.origin === relay)?.name ?? relay),
    relayFor: others.filter((other) => other.wireguard?.relays.includes(origin)).length,
  }
}

const maxDifferingPeersListed = 3
const maxUnresolvedRoutesListed = 5

function summarizeDigestMismatches(
  nodes: readonly NodeView[],
): Pick<api.StatusResponse, 'differing' | 'differingPeers'> {
  const differing = nodes.filter(
    ({ connected, self, digestEqual }) => connected && !self && digestEqual !== true,
  )
  return {
    differing: differing.slice(0, maxDifferingPeersListed).map(({ record, digestEqual }) => ({
      name: record.name,
      node: record.origin,
      digest: formatDigestMatch(digestEqual),
    })),
    differingPeers: differing.length,
  }
}

function versionCounts(own: string, nodes: readonly NodeView[]): api.StatusResponse['versions'] {
  const others = nodes.filter(({ self }) => !self).map(({ record }) => record.software)
  return [...Map.groupBy([own, ...others], (software) => software)]
    .map(([software, { length }]) => ({ software, nodes: length }))
    .sort((a, b) => b.nodes - a.nodes || (a.software < b.software ? -1 : 1))
    .slice(0, maxVersionsListed)
}

const maxVersionsListed = 8

export const formatDigestMatch = (equal: boolean | undefined): string =>
  equal === undefined ? 'unknown' : equal ? 'equal' : 'different'

function countUnresponsiveNodes(nodes: readonly NodeView[]): api.UnresponsiveNodeCounts {
  const count = (liveness: NodeView['liveness']) =>
    nodes.filter((node) => node.liveness === liveness).length
  return {
    suspect: count('suspect'),
    agentDown: count('agent-down'),
    hostDown: count('host-down'),
    displaced: count('displaced'),
  }
}

export const toClaimInfo = ({ claim, origin, lost, ...view }: SubnetClaimView): api.ClaimInfo => ({
  prefix: claim.prefix.text,
  name: view.name,
  node: origin,
  own: view.own,
  state: claim.state,
  standing: view.standing,
  fence: claim.fence,
  used: claim.used,
  confirmedAt: claim.state === 'confirmed' ? formatTimestamp(claim.confirmedAtMs) : '',
  lostTo: lost?.to ?? '',
  lostBy: lost?.by ?? '',
})

export function toRouteInfo(
  route: RouteView,
  phase: AgentView['phase'],
  links: LinkNamesByIndex,
): api.RouteInfo {
  const { message, fix } = explainRouteState(route, phase)
  return {
    prefix: route.prefix.text,
    name: route.name,
    node: route.origin ?? '',
    kind: route.kind,
    state: route.state,
    reason: message,
    mend: fix,
    wanted: route.wanted ? toRouteTargetInfo(route.wanted, links) : null,
    kernel: route.kernel ? toKernelRouteInfo(route.kernel, links) : null,
    wrapped: route.wrapped ?? '',
    path: route.path ? toPathInfo(route.path) : null,
  }
}

const toPathInfo = ({
  endpoint,
  wrapped,
  untested,
  relay = '',
  rttMs = 0,
  answeredAtMs,
  ...path
}: PathView): api.PathInfo => ({
  ...path,
  relay,
  endpoint: endpoint.text,
  wrapped: wrapped ?? '',
  untested: untested ?? '',
  rttUs: Math.ceil(rttMs * 1_000),
  answeredAt: answeredAtMs === 0 ? '' : formatTimestamp(answeredAtMs),
})

function pathCounts(nodes: readonly NodeView[]): api.PathCountsInfo {
  const counts = { works: 0, silent: 0, untested: 0 }
  for (const { paths } of nodes) for (const { state } of paths) counts[state] += 1
  return counts
}

export const toPeerInfo = ({ record, self, liveness, ...view }: NodeView): api.PeerInfo => ({
  name: record.name,
  node: record.origin,
  self,
  connected: view.connected,
  address: view.address,
  digest: formatDigestMatch(self || view.digestEqual),
  subnets: record.claims.map(({ prefix }) => prefix.text),
  announced: record.extras.map(({ text }) => text),
  nextHops: record.nextHops.map(({ text }) => text),
  draining: record.draining,
  software: record.software,
  liveness,
  since: liveness === 'alive' ? '' : formatTimestamp(view.sinceMs),
  missedBy: [...view.missedBy],
  paths: view.paths.map(toPathInfo),
  seedAddresses: record.nat ? [] : record.addresses.flatMap((each) => each.split('/')[2] ?? []),
})

export function toEventInfo(
  { note, timeMs }: TimestampedLogNote,
  describe: LogNoteFormatter,
  dropped = 0,
): api.EventInfo {
  const { code, ...facts } = note
  const { level, message, fix } = describe(note)
  return {
    time: formatTimestamp(timeMs),
    code,
    level,
    message,
    mend: fix,
    fields: JSON.stringify(facts),
    dropped,
  }
}

/**
 * Converts problems to API messages, most severe first. Each message's `cause` is the 1-based list position of the
 * problem that caused it, or 0 if there is none.
 */
function toProblemInfoList(
  { problems: unordered, nodes }: Pick<AgentView, 'problems' | 'nodes'>,
  describe: LogNoteFormatter,
): api.ProblemInfo[] {
  const problems = unordered
    .map((problem) => ({ problem, text: describe(problem) }))
    .sort((a, b) => levelsBySeverity.indexOf(a.text.level) - levelsBySeverity.indexOf(b.text.level))
  if (problems.length === 0) return []
  const addresses = new Map(nodes.map(({ record }) => [record.origin, record.addresses]))
  const causes = findProblemCauses(
    problems.map(({ problem }) => problem),
    (node) => addresses.get(node) ?? [],
  )
  return problems.map(({ problem: { code }, text: { level, message, fix } }, index) => {
    const cause = causes[index]
    return { code, level, message, mend: fix, cause: cause === undefined ? 0 : cause + 1 }
  })
}

function routeCounts(routes: readonly RouteView[], refusedLeftOut = 0): api.RouteCountsInfo {
  const count = (state: RouteState): number =>
    routes.filter((route) => route.state === state).length
  return {
    wanted: routes.filter(({ wanted }) => wanted !== undefined).length,
    installed: count('installed'),
    missing: count('missing'),
    alien: count('alien'),
    notOnLink: count('not-on-link'),
    refused: count('refused') + refusedLeftOut,
    failed: count('failed'),
    shadowed: count('shadowed'),
    dead: count('dead'),
    wrapped: routes.filter(({ wanted }) => isEncapsulating(wanted)).length,
    leftover: count('leftover'),
  }
}

type Explanation = Pick<DiagnosticMessage, 'message' | 'fix'>

const emptyExplanation: Explanation = { message: '', fix: '' }

/** Explains why a route is not installed, in the same words as the corresponding log message. */
function explainRouteState(route: RouteView, phase: AgentView['phase']): Explanation {
  const { origin, refusal, refusedFor: by, kind } = route
  const prefix = route.prefix.text
  switch (route.state) {
    case 'installed':
      return emptyExplanation
    case 'missing':
      return phase === 'purged'
        ? { message: 'routes are purged until starling resync', fix: 'starling resync' }
        : { message: `route ${prefix} is not in the kernel yet`, fix: '' }
    case 'leftover':
      return {
        message: `route ${prefix} is from an earlier run, and will be removed once the agent is in sync`,
        fix: '',
      }
    case 'alien':
      return origin
        ? defaultNoteFormatter({ code: 'route-alien', prefix, origin })
        : emptyExplanation
    case 'not-on-link': {
      const { offLink } = route
      return origin && offLink
        ? defaultNoteFormatter({ code: 'route-off-link', prefix, origin, ...offLink })
        : emptyExplanation
    }
    case 'refused':
      return origin && refusal && kind !== 'leftover'
        ? defaultNoteFormatter({
            code: 'route-refused',
            prefix,
            origin,
            kind,
            why: refusal,
            by,
          })
        : emptyExplanation
    case 'shadowed':
    case 'dead':
      return explainShadowedOrDeadRoute(route)
    case 'failed':
      return defaultNoteFormatter({ code: 'route-failed', prefix, error: route.error })
    default:
      return unreachable(route.state)
  }
}

function explainShadowedOrDeadRoute({ prefix, shadow }: RouteView): Explanation {
  if (shadow?.type !== 'shadowed')
    return defaultNoteFormatter({ code: 'route-dead', prefix: prefix.text })
  const { type: _, ...facts } = shadow
  return defaultNoteFormatter({ code: 'route-shadowed', prefix: prefix.text, ...facts })
}

const toKernelRouteInfo = (route: KernelRoute, links: LinkNamesByIndex): api.KernelRouteInfo => ({
  target: toRouteTargetInfo(route.target, links),
  owned: route.owned,
  metric: route.metric,
})

function toRouteTargetInfo(target: RouteTarget, links: LinkNamesByIndex): api.RouteTargetInfo {
  const ifindex = target.type === 'unreachable' ? undefined : target.ifindex
  return {
    type: target.type,
    nextHop: nextHopOf(target)?.text ?? '',
    interface: ifindex === undefined ? '' : linkName(ifindex, links),
  }
}

const nextHopOf = (target: RouteTarget): Address | undefined =>
  target.type === 'via' ? target.nextHop : target.type === 'tunnel' ? target.far : undefined

/**
 * Returns an interface's name. Returns an empty string for index 0, which in a route means that the kernel chooses the
 * interface.
 */
const linkName = (ifindex: number, links: LinkNamesByIndex): string =>
  ifindex === 0 ? '' : (links.get(ifindex) ?? `if${ifindex}`)
