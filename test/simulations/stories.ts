/** Defines tests that run a scenario on a simulated cluster with encryption. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { prefixOf } from '../../simulations/literal.ts'
import type { Host } from '../../simulations/sim/host.ts'
import { onlyFirst, wide } from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { gatherInOffice, spreadOverSites } from '../../simulations/sim/sites.ts'
import type { Swarm } from '../../simulations/sim/swarm.ts'
import { exchange } from '../../simulations/sim/traffic.ts'
import { gatewayOf } from '../../src/core/ip/pool.ts'

interface Layout {
  readonly nodes: number
  /**
   * The number of hosts without NAT; the rest are spread over three sites. If omitted, all hosts are behind one router.
   */
  readonly open?: number
}

export function story(name: string, { nodes, open }: Layout, play: (swarm: Swarm) => void): void {
  const whole = (swarm: Swarm) => {
    if (open === undefined) gatherInOffice(swarm)
    else spreadOverSites(swarm, open)
    swarm.start(swarm.hosts, 500)
    swarm.settle('start')
    swarm.referee.rest(30_000)
    play(swarm)
  }
  const scenario = {
    name,
    promise: '',
    nodesMin: nodes,
    seeds: onlyFirst,
    pool: wide,
    play: whole,
    timing: { reclaimMs: 60_000 },
  }
  const faults = { latencyMs: [5, 30], lossRate: 0, duplicateRate: 0 } as const
  test(name, () => assert.deepEqual(simulate({ scenario, nodes, seed: 1, faults }).violations, []))
}

export const nodeOf = (viewer: Host, { config }: Host) =>
  viewer.agent?.view().nodes.find(({ record }) => record.origin === config.self)

export const codesOf = (host: Host) => host.agent?.view().problems.map(({ code }) => code)

export function reach(swarm: Swarm, a: Host, b: Host): boolean {
  const socketOf = (host: Host) => ({
    kernel: host.kernel,
    wireguard: host.wireguard,
    address: gatewayOf(prefixOf(swarm.subnetOf(host) ?? '')),
  })
  return exchange(socketOf(a), socketOf(b))
}

export function restart(swarm: Swarm, host: Host, change = (): void => undefined): void {
  swarm.crash(host)
  change()
  swarm.start([host], 0)
}
