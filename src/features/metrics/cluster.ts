/** Metrics about the cluster: convergence, problems, nodes, subnet claims and the address pool. */

import { formatDigestMatch } from '../../api/status-response.ts'
import { poolUsage } from '../../core/claims/subnets.ts'
import { subnetCount } from '../../core/ip/pool.ts'
import type { NodeView, SubnetClaimView } from '../../core/vocabulary/view.ts'
import {
  allValuesOfUnion,
  countByLabel,
  counter,
  gauge,
  type Metric,
  type MetricSample,
  type ScrapeData,
  samplesByLabel,
} from './metric.ts'

export const ipFamilyLabels = ['ipv4', 'ipv6'] as const
export const ipFamilyLabelOf = (family: 4 | 6): 'ipv4' | 'ipv6' => (family === 4 ? 'ipv4' : 'ipv6')

const liveness = allValuesOfUnion<NodeView['liveness']>({
  alive: true,
  suspect: true,
  'agent-down': true,
  'host-down': true,
  displaced: true,
})
const digestMatchLabels = ['equal', 'different', 'unknown']
const claimStates = allValuesOfUnion<SubnetClaimView['claim']['state']>({
  tentative: true,
  confirmed: true,
})
const standings = allValuesOfUnion<SubnetClaimView['standing']>({
  winner: true,
  yielding: true,
  fenced: true,
})
const transitions = {
  joined: ({ notes }: ScrapeData) => notes.byCode.get('node-joined') ?? 0,
  back: ({ notes }: ScrapeData) => notes.byCode.get('node-back') ?? 0,
  'agent-down': ({ notes }: ScrapeData) => notes.down['agent-down'],
  'host-down': ({ notes }: ScrapeData) => notes.down['host-down'],
  displaced: ({ notes }: ScrapeData) => notes.down.displaced,
  left: ({ notes }: ScrapeData) => notes.byCode.get('node-left') ?? 0,
  evicted: ({ notes }: ScrapeData) => notes.byCode.get('node-evicted') ?? 0,
}

export const clusterMetrics: readonly Metric[] = [
  gauge('starling_build_info', {
    labels: { version: 'the version of this agent' },
    help: 'Always 1.',
    read: ({ software }) => [{ labels: { version: software }, value: 1 }],
  }),
  gauge('starling_ready', {
    help: 'Whether this node has once had its subnet and all routes since its start, as /readyz.',
    read: ({ isReady }) => Number(isReady),
  }),
  gauge('starling_converged', {
    help: 'Whether all parts of convergence hold now.',
    read: ({ convergence }) => Number(convergence.converged),
  }),
  gauge('starling_converged_parts', {
    labels: { part: ['claimed', 'digests', 'kernel', 'paths'] },
    help: 'Whether this node has its subnets, connected peers have its digest, its kernel has the wanted routes, and new paths are tested.',
    read: ({ convergence: { claimed, digestsEqual, kernelEqual, pathsTested } }) => [
      { labels: { part: 'claimed' }, value: Number(claimed) },
      { labels: { part: 'digests' }, value: Number(digestsEqual) },
      { labels: { part: 'kernel' }, value: Number(kernelEqual) },
      { labels: { part: 'paths' }, value: Number(pathsTested) },
    ],
  }),
  gauge('starling_converged_age_seconds', {
    help: 'Time since starling_converged changed, as far as scrapes saw it change.',
    read: ({ convergenceAgeMs }) => convergenceAgeMs / 1_000,
  }),
  gauge('starling_digest', {
    help: 'First 48 bits of the digest of all that this node knows: nodes that know the same have the same number.',
    read: ({ root }) => Number.parseInt(root.slice(0, digestDigits), 16),
  }),
  gauge('starling_problems', {
    labels: { code: 'a problem of [codes.md](codes.md)', level: ['info', 'warn', 'error'] },
    help: 'Problems of this node. There is no sample where there are none.',
    read: problemSamples,
  }),
  counter('starling_events_total', {
    labels: { code: 'an event of [codes.md](codes.md)' },
    help: 'Events since the start. There is no sample for those that never happened.',
    read: ({ notes }) => samplesByLabel('code', notes.byCode),
  }),
  gauge('starling_nodes', {
    labels: { liveness },
    help: 'Nodes of the cluster as this node sees them, itself included.',
    read: ({ nodes }) => countByLabel('liveness', liveness, nodes, (node) => node.liveness),
  }),
  gauge('starling_nodes_other_version', {
    help: 'Nodes with another version than this one.',
    read: ({ nodes, software }) =>
      nodes.filter(({ record }) => record.software !== software).length,
  }),
  counter('starling_node_transitions_total', {
    labels: { to: Object.keys(transitions) },
    help: 'How often nodes joined, failed, came back or ended.',
    read: (scrape) =>
      Object.entries(transitions).map(([to, count]) => ({ labels: { to }, value: count(scrape) })),
  }),
  gauge('starling_peers', {
    labels: { digest: digestMatchLabels },
    help: 'Connected nodes, by whether they have the digest of this node.',
    read: ({ nodes }) =>
      countByLabel('digest', digestMatchLabels, nodes, (node) =>
        node.connected ? formatDigestMatch(node.digestEqual) : undefined,
      ),
  }),
  gauge('starling_claims', {
    labels: { state: claimStates, standing: standings },
    help: 'Claimed subnets. A claim holds, yields to another one, or is outdated by an eviction (fenced).',
    read: ({ claims }) =>
      claimStates.flatMap((state) => {
        const found = claims.filter(({ claim }) => claim.state === state)
        return countByLabel('standing', standings, found, ({ standing }) => standing, { state })
      }),
  }),
  gauge('starling_claim_conflicts', {
    help: 'Claims that yield to another one.',
    read: ({ claims }) => claims.filter(({ standing }) => standing === 'yielding').length,
  }),
  counter('starling_claims_lost_total', {
    help: 'How often this node lost a confirmed subnet to another one.',
    read: ({ notes }) => notes.byCode.get('claim-lost') ?? 0,
  }),
  gauge('starling_pool_subnets_capacity', {
    labels: { family: ipFamilyLabels },
    help: 'Subnets that the pool of this node is divided into.',
    read: ({ own }) =>
      own.pools.map((pool) => ({
        labels: { family: ipFamilyLabelOf(pool.prefix.family) },
        value: Number(subnetCount(pool)),
      })),
  }),
  gauge('starling_pool_subnets', {
    labels: { family: ipFamilyLabels, state: ['claimed', 'excluded', 'free'] },
    help: 'Subnets of the pool, by state. Excluded ones overlap networks of hosts.',
    read: poolSubnetSamples,
  }),
]

/**
 * How many hex digits of the state digest are exported as a metric value. 12 digits are 48 bits, which a double
 * represents exactly.
 */
const digestDigits = 12

function problemSamples(scrape: ScrapeData): MetricSample[] {
  const samples = new Map<string, { labels: Record<string, string>; value: number }>()
  for (const problem of scrape.problems) {
    const { code } = problem
    const { level } = scrape.describe(problem)
    const sample = samples.get(`${code}/${level}`) ?? { labels: { code, level }, value: 0 }
    sample.value += 1
    samples.set(`${code}/${level}`, sample)
  }
  return [...samples.values()]
}

function poolSubnetSamples({ own, claims, nodes }: ScrapeData): MetricSample[] {
  const prefixes = claims.map(({ claim }) => claim.prefix)
  const exclusions = nodes.map(({ record }) => record.exclusions)
  return own.pools.flatMap((pool) =>
    Object.entries(poolUsage(pool, prefixes, exclusions)).map(([state, count]) => ({
      labels: { family: ipFamilyLabelOf(pool.prefix.family), state },
      value: Number(count),
    })),
  )
}
