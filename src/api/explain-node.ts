/** Answers `starling explain` for a node or a prefix. */

import { exclusionsThatApplyToAnyPool } from '../core/claims/subnets.ts'
import { overlaps, type Prefix } from '../core/ip/prefix.ts'
import { allNodeRecords } from '../core/paths/explain/address-owner.ts'
import { shortenNodeName } from '../core/records/node-name.ts'
import type { NodeRecord } from '../core/records/record.ts'
import type { AgentView, NodeView, SubnetClaimView } from '../core/vocabulary/view.ts'
import type * as api from '../wire/proto/starling.ts'
import { CallRefusedError } from './grpc-handlers.ts'
import { formatTimestamp } from './lease-views.ts'
import { type LinkNamesByIndex, toClaimInfo, toPeerInfo, toRouteInfo } from './status-response.ts'

/**
 * The maximum length of each list in a response. A broad prefix could otherwise match every subnet and route in the
 * cluster.
 */
const maxListLength = 64
const maxIdsInErrorMessage = 8

export function explainPrefix(
  liveView: AgentView,
  prefix: Prefix,
  links: LinkNamesByIndex,
): api.ExplainPrefixResponse {
  const view = { ...liveView }
  const claims = view.claims
    .filter(({ claim }) => overlaps(claim.prefix, prefix))
    .sort(compareClaimsWinnerFirst)
  const findOverlapping = (
    selectPrefixes: (record: NodeRecord) => readonly Prefix[],
  ): api.AnnouncerInfo[] =>
    allNodeRecords(view).flatMap((record) =>
      selectPrefixes(record)
        .filter((each) => overlaps(each, prefix))
        .map(({ text }) => ({ prefix: text, name: record.name, node: record.origin })),
    )
  const announcers = findOverlapping(({ extras }) => extras)
  const excludedBy = findOverlapping(({ exclusions }) =>
    exclusionsThatApplyToAnyPool(view.own.pools, exclusions),
  )
  const routes = view.routes.filter((route) => overlaps(route.prefix, prefix))
  return {
    prefix: prefix.text,
    claims: claims.slice(0, maxListLength).map(toClaimInfo),
    announcers: announcers.slice(0, maxListLength),
    routes: routes.slice(0, maxListLength).map((route) => toRouteInfo(route, view.phase, links)),
    excludedBy: excludedBy.slice(0, maxListLength),
    leftOut: [claims, announcers, routes, excludedBy].reduce(
      (sum, { length }) => sum + Math.max(0, length - maxListLength),
      0,
    ),
  }
}

export function explainNode(
  liveView: AgentView,
  nameOrId: string,
  links: LinkNamesByIndex,
): api.ExplainNodeResponse {
  const view = { ...liveView }
  const node = findNodeByNameOrId(view, nameOrId)
  const { record } = node
  return {
    peer: toPeerInfo(node),
    claims: view.claims.filter(({ origin }) => origin === record.origin).map(toClaimInfo),
    routes: view.routes
      .filter(({ origin }) => origin === record.origin)
      .slice(0, maxListLength)
      .map((route) => toRouteInfo(route, view.phase, links)),
    incarnation: record.version.incarnation,
    started: formatTimestamp(record.bootedAtMs),
    pools: record.pools.map(poolText),
    exclusions: record.exclusions.slice(0, maxListLength).map(({ text }) => text),
    differences: differencesFromLocalNode(node, view),
  }
}

function findNodeByNameOrId(view: AgentView, named: string): NodeView {
  // Add the local node if it is missing. `view.nodes` includes it only once it has published its first node record.
  const nodes = view.nodes.some(({ self }) => self)
    ? view.nodes
    : [localNodeView(view), ...view.nodes]
  const byId = nodes.find(({ record }) => record.origin === named)
  if (byId) return byId
  const [match, ...more] = nodes.filter(({ record }) => record.name === shortenNodeName(named))
  if (!match) {
    const message = `no node is named ${named}, and it is not an address or prefix: starling peers lists the nodes`
    throw new CallRefusedError('unknown-node', message)
  }
  if (more.length === 0) return match
  const ids = [match, ...more].map(({ record }) => record.origin)
  const shown = ids.slice(0, maxIdsInErrorMessage).join(', ')
  const message = `${ids.length} nodes are named ${named}: name one by its id (${shown}${ids.length > maxIdsInErrorMessage ? ', ...' : ''})`
  throw new CallRefusedError('ambiguous-node', message)
}

const localNodeView = ({ own }: AgentView): NodeView => ({
  record: own,
  self: true,
  connected: false,
  address: '',
  digestEqual: undefined,
  liveness: 'alive',
  sinceMs: 0,
  missedBy: [],
  paths: [],
})

function differencesFromLocalNode(
  { record, self, digestEqual }: NodeView,
  { own }: AgentView,
): string[] {
  if (self) return []
  const [theirs, ours] = [record, own].map(({ pools }) => pools.map(poolText).join(', '))
  return [
    record.software === own.software
      ? ''
      : `it runs version ${record.software}, this node ${own.software}`,
    theirs === ours ? '' : `its pools are ${theirs || 'none'}, this node's ${ours || 'none'}`,
    digestEqual === false ? 'its records are not the same as those of this node' : '',
  ].filter((text) => text !== '')
}

const poolText = ({ prefix, subnetLength }: NodeRecord['pools'][number]): string =>
  `${prefix.text} in subnets of /${subnetLength}`

export const compareClaimsWinnerFirst = (a: SubnetClaimView, b: SubnetClaimView): number =>
  Number(b.standing === 'winner') - Number(a.standing === 'winner') ||
  b.claim.prefix.length - a.claim.prefix.length
