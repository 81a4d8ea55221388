/**
 * Measures how long it takes for all hosts to learn of a new container, while each host starts one container a minute.
 */

import { containerDnsNames } from '../../src/core/addresses/dns-names.ts'
import type { Lease } from '../../src/core/addresses/lease.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'
import { parsePrefixOrThrow } from '../parse-or-throw.ts'
import { SimulatedCluster, type SimulatedClusterOptions } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { leaseRequest } from './lease-requests.ts'
import { SimulatedWorld } from './world.ts'

export interface PropagationBenchmarkOptions
  extends Pick<SimulatedClusterOptions, 'nodes' | 'stateMachines'> {
  readonly samples: number
  knowsContainer(view: AgentView, lease: Lease): boolean
}

const stepMs = 20
/** Use a large pool, because 1,024 hosts would fill the default pool and leave no room for service addresses. */
const pool = { prefix: parsePrefixOrThrow('10.64.0.0/10'), subnetLength: 22 }
const faults = { lossRate: 0, duplicateRate: 0, latencyMs: [1, 5] } as const

/** Returns a cluster that has settled, on a network without faults. */
export function startSettledCluster(
  options: Pick<SimulatedClusterOptions, 'nodes' | 'stateMachines'>,
): SimulatedCluster {
  const cluster = new SimulatedCluster({
    ...options,
    world: new SimulatedWorld(1),
    faults,
    pool,
    seeds: [0],
  })
  cluster.start(cluster.hosts, 500)
  cluster.settle('cold start')
  return cluster
}

/**
 * Starts containers in a simulated cluster. Returns how long it took for all hosts to learn of each sampled container.
 */
export function measurePropagation({
  samples,
  knowsContainer,
  ...options
}: PropagationBenchmarkOptions): Millis[] {
  const cluster = startSettledCluster(options)
  const { world } = cluster

  let containers = 0
  /** Starts a container on the host. Returns a function that checks whether all hosts know of it. */
  const startContainer = (host: SimulatedHost): (() => boolean) => {
    containers += 1
    const name = `shop-web-${containers}`
    const workload = { name, aliases: ['web'], project: 'shop', service: 'web' }
    const request = { ...leaseRequest(name), naming: containerDnsNames(workload), workload }
    host.command({ type: 'allocate', request })
    return () => {
      const [lease] = host.agent?.view().ipam.of(request.attachment) ?? []
      return cluster.hosts.every(
        ({ agent }) => agent && lease && knowsContainer(agent.view(), lease),
      )
    }
  }
  for (const isKnown of cluster.hosts.map(startContainer)) while (!isKnown()) world.runFor(500)
  // Every host joins through the seed host. Wait for the seed to close those connections, or updates would spread
  // through it unrealistically fast.
  world.runFor(45_000)

  const waiting = new Map<() => boolean, { readonly at: Millis; readonly isSample: boolean }>()
  const delaysMs: Millis[] = []
  let started = 0
  let nextAt = world.now
  while (delaysMs.length < samples) {
    if (world.now >= nextAt) {
      const host = cluster.host(world.random.below(options.nodes))
      // Measure the propagation time of only the first `samples` containers. Keep starting more containers, so that
      // the load stays steady until those measurements are complete.
      waiting.set(startContainer(host), { at: world.now, isSample: started < samples })
      started += 1
      nextAt += 60_000 / options.nodes
    }
    for (const [isKnown, { at, isSample }] of waiting)
      if (isKnown() && waiting.delete(isKnown) && isSample)
        delaysMs.push(Math.round(world.now - at))
    world.runFor(stepMs)
  }
  return delaysMs
}
