/**
 * Builds fake cluster states of any size for tests of the web page. They can include every condition that the page must
 * display.
 */

import { version } from '../../src/config/version.ts'
import { type Pool, subnetAt } from '../../src/core/ip/pool.ts'
import type { Liveness } from '../../src/core/liveness/failure-report-store.ts'
import type { NodeId, NodeRecord, SubnetClaim } from '../../src/core/records/record.ts'
import type {
  AgentView,
  NodeView,
  RouteView,
  SubnetClaimView,
} from '../../src/core/vocabulary/view.ts'
import {
  fakePathTo,
  healthyView,
  nodeA,
  nodeB,
  parseAddressOrThrow,
  parsePrefixOrThrow,
} from './fake-agent.ts'

export interface FakeClusterViewOptions {
  readonly nodes: number
  readonly pool?: Pool
  /** Liveness by node index. Unlisted nodes are alive. Node 0 is the local node. */
  readonly liveness?: ReadonlyMap<number, Liveness>
  readonly tentative?: readonly number[]
  /** The indexes of nodes whose subnet another node also claims. */
  readonly contested?: readonly number[]
  readonly leaving?: readonly number[]
  readonly excluded?: readonly string[]
  readonly name?: (index: number) => string
}

export const defaultPool: Pool = { prefix: parsePrefixOrThrow('172.16.0.0/12'), subnetLength: 22 }

/** Returns a fake node id of realistic length. */
export const fakeNodeId = (index: number): NodeId =>
  index === 0 ? nodeA : (`12D3KooW${String(index).padStart(4, '0')}${nodeB.slice(12)}` as NodeId)

export function makeClusterView(options: FakeClusterViewOptions): AgentView {
  const { nodes: count, pool = defaultPool, liveness = new Map(), contested = [] } = options
  const healthy = healthyView()
  const nodes = Array.from({ length: count }, (_, index) => nodeView(index, options, pool))
  const [self] = nodes
  if (!self) throw new Error('a cluster has a node')
  const claims = nodes.flatMap(({ record, self: own }): SubnetClaimView[] =>
    record.claims.map((claim) => ({
      claim,
      origin: record.origin,
      name: record.name,
      standing: 'winner',
      own,
      lost: undefined,
    })),
  )
  const rivals = contested.flatMap((index): SubnetClaimView[] => {
    const claim = claims[index]
    return claim
      ? [
          {
            ...claim,
            origin: fakeNodeId(index + 1),
            name: 'rival',
            standing: 'yielding',
            own: false,
          },
        ]
      : []
  })
  return {
    ...healthy,
    self: self.record.origin,
    name: self.record.name,
    own: self.record,
    nodes,
    claims: [...claims, ...rivals],
    routes: nodes.slice(1).map(({ record }, index) => routeView(record, liveness.get(index + 1))),
  }
}

function nodeView(
  index: number,
  { liveness, tentative = [], leaving = [], excluded = [], name }: FakeClusterViewOptions,
  pool: Pool,
): NodeView {
  const state = liveness?.get(index) ?? 'alive'
  const isTentative = tentative.includes(index)
  const claim: SubnetClaim = {
    prefix: subnetAt(pool, BigInt(index)),
    fence: 0,
    state: isTentative ? 'tentative' : 'confirmed',
    used: true,
    confirmedAtMs: isTentative ? 0 : Date.UTC(2026, 0, 2, 3, 4, index % 60),
  }
  const { own } = healthyView()
  return {
    record: {
      ...own,
      origin: fakeNodeId(index),
      name: name?.(index) ?? `node-${index}`,
      pools: [pool],
      claims: [claim],
      nextHops: [nextHopOf(index)],
      exclusions: index === 0 ? excluded.map(parsePrefixOrThrow) : [],
      draining: leaving.includes(index),
      software: version,
    },
    self: index === 0,
    connected: index !== 0 && state === 'alive',
    address: index === 0 || state !== 'alive' ? '' : `/ip4/${nextHopOf(index).text}/tcp/7871`,
    digestEqual: index === 0 ? undefined : true,
    liveness: state,
    sinceMs: state === 'alive' ? 0 : Date.now() - 754_000,
    paths: index === 0 || state === 'host-down' ? [] : [fakePathTo(nextHopOf(index))],
    missedBy: state === 'alive' ? [] : ['node-7', 'node-9', 'node-12'],
  }
}

const nextHopOf = (index: number) => parseAddressOrThrow(`10.0.${1 + (index >> 8)}.${index & 255}`)

function routeView(
  { origin, name, claims, nextHops }: NodeRecord,
  liveness: Liveness | undefined,
): RouteView {
  const [claim] = claims
  const [nextHop] = nextHops
  if (!claim || !nextHop) throw new Error('a made-up node has a claim and a next hop')
  const target =
    liveness === 'host-down'
      ? ({ type: 'unreachable' } as const)
      : ({ type: 'via', nextHop, ifindex: 1 } as const)
  return {
    prefix: claim.prefix,
    origin,
    name,
    kind: 'claim',
    wanted: target,
    kernel: { prefix: claim.prefix, target, metric: 0, owned: true } as RouteView['kernel'],
    state: 'installed',
    path: target.type === 'via' ? fakePathTo(nextHop) : undefined,
    refusal: undefined,
    refusedFor: '',
    shadow: undefined,
    error: '',
  }
}
