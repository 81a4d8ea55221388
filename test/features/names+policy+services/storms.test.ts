/**
 * Plays the simulator's storms while containers come, change and go, pages get lost, and hosts change between this
 * version and one that knows no pages. Whenever the cluster has settled, the members of projects and the containers of
 * services must equal the leases. The referee checks the names. `SEEDS=200` plays more, from `SEED` on.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseAddressOrThrow } from '../../../simulations/parse-or-throw.ts'
import { SimulatedCluster, type SimulatedClusterOptions } from '../../../simulations/sim/cluster.ts'
import { startStoppedHosts } from '../../../simulations/sim/faults.ts'
import type { SimulatedHost } from '../../../simulations/sim/host.ts'
import { ScenarioAborted } from '../../../simulations/sim/invariant-monitor.ts'
import { leaseRequest } from '../../../simulations/sim/lease-requests.ts'
import { Random } from '../../../simulations/sim/random.ts'
import { faultStormScenario } from '../../../simulations/sim/storm.ts'
import { SimulatedWorld } from '../../../simulations/sim/world.ts'
import type { Lease } from '../../../src/core/addresses/lease.ts'
import type { AgentView } from '../../../src/core/vocabulary/view.ts'
import { randomSeed as first } from '../../seed.ts'
import { factoriesOfFeaturesUnderTest, serviceBackendFixture } from './state-machines.ts'

const jobs = ['shop', 'blog', 'wiki']
/** Containers change for this long after each fault. */
const churnMs = 4_000
const agreedMs = 60_000

class ListSwarm extends SimulatedCluster {
  readonly #random: Random
  readonly #hasRestarts: boolean
  #calmAt = 0
  #containers = 0

  constructor(options: SimulatedClusterOptions, seed: number) {
    super(options)
    this.#random = new Random(seed).fork().fork()
    this.#hasRestarts = seed % 3 !== 2
    const { settle } = this
    this.settle = (name, withinMs) => {
      // In the end, the cluster must report no more than a new one does.
      if (name === 'calm') for (const job of jobs) this.#start(this.host(0), job)
      this.world.runFor(Math.max(1_000, this.#calmAt - this.world.now))
      settle(name, withinMs)
      this.world.runUntil(() => differences(this).length === 0, {
        withinMs: agreedMs,
        everyMs: 500,
      })
      assert.deepEqual(differences(this), [], name)
    }
  }

  override addTimelineMark(what: string): void {
    super.addTimelineMark(what)
    if (what.startsWith('settled')) return
    const random = this.#random
    const soon = (action: () => void) => this.world.after(random.between(0, churnMs), action)
    this.#calmAt = this.world.now + churnMs
    for (const host of random.sample(this.hosts, 2)) {
      soon(() => this.#start(host))
      soon(() => this.#start(host))
      soon(() => this.#changeHealth(host))
      soon(() => this.releaseWithoutWaiting(host))
      if (this.#hasRestarts && random.chance(0.1)) soon(() => this.#restart(host))
    }
  }

  #restart(host: SimulatedHost): void {
    if (!host.isRunning || !this.hosts.includes(host)) return
    this.crash(host)
    startStoppedHosts(this, [host])
  }

  #start(host: SimulatedHost, job = jobs[this.#random.below(jobs.length)] ?? ''): void {
    this.#containers += 1
    const request = { ...leaseRequest(`job${this.#containers}`), ...serviceBackendFixture(job) }
    host.command({ type: 'allocate', request })
  }

  #changeHealth(host: SimulatedHost): void {
    for (const { attachment, address, workload } of host.agent?.view().ipam.leases() ?? []) {
      if (!workload?.project) continue
      const state = this.#random.chance(0.3) ? ({ state: 'unhealthy' } as const) : {}
      const details = serviceBackendFixture(workload.project, state)
      host.command({ type: 'describe', attachment, address, details })
    }
  }
}

function differences({ running }: SimulatedCluster): string[] {
  const views = running.flatMap(({ agent }) => agent?.view() ?? [])
  const lost = (view: AgentView, { address }: Lease) =>
    view.kept.some(({ lease, lostTo }) => lostTo !== '' && lease.address.text === address.text)
  const leases = views.flatMap((view) => view.ipam.leases().filter((lease) => !lost(view, lease)))
  // Nobody can tell what a node without a running agent has.
  const isCheckable = (view: AgentView, text: string) => {
    const owner = view.names?.ownerOf(parseAddressOrThrow(text))
    return owner === undefined || views.some(({ self }) => self === owner)
  }
  return jobs.flatMap((job) => {
    const own = leases.filter(({ workload }) => workload?.project === job)
    const ready = own.filter(({ workload, former }) => !workload?.state && !former)
    return views.flatMap((view) => {
      const members = membersIn(view, job).filter((text) => isCheckable(view, text))
      const targets = targetsIn(view, job).filter((text) => isCheckable(view, text))
      return [
        ...compare(`${view.name}: the members of ${job}`, members, own),
        ...compare(`${view.name}: the targets of ${job}`, targets, ready),
      ]
    })
  })
}

/** A host has a project's group only while it has a container of the project. */
function membersIn({ policy, admittedPorts, own }: AgentView, job: string): readonly string[] {
  const [address] = own.nextHops
  // This brings the groups up to date.
  if (address) admittedPorts?.({ server: address, peer: address })
  const container = policy?.containers.find(({ leases }) => leases[0].workload?.project === job)
  const peer = container?.ingress.rules?.[0]?.peers[0]
  if (peer?.kind === 'group') return peer.group.elements(4)
  return policy?.source.find?.(`backend.${job}`).flatMap(({ addresses }) => addresses) ?? []
}

function targetsIn({ services, translationOf }: AgentView, job: string): readonly string[] {
  const [address] = services?.addressesOf(`backend.${job}`) ?? []
  return (address && translationOf?.(address)?.targets.map(({ text }) => text)) ?? []
}

function compare(what: string, found: readonly string[], leases: readonly Lease[]): string[] {
  const expected = leases.map(({ address }) => address.text)
  return [
    ...expected.filter((text) => !found.includes(text)).map((text) => `${what} lack ${text}`),
    ...found.filter((text) => !expected.includes(text)).map((text) => `${what} include ${text}`),
  ]
}

for (let seed = first; seed < first + Number(process.env.SEEDS ?? 6); seed += 1) {
  test(`storm ${seed}: names, members and services equal the leases`, () => {
    const scenario = faultStormScenario(seed)
    const nodes = [3, 4, 5, 6, 8][seed % 5] ?? 3
    const options: SimulatedClusterOptions = {
      world: new SimulatedWorld(seed),
      nodes,
      pool: scenario.pool(nodes),
      seeds: scenario.seeds(nodes),
      timing: scenario.timing ?? {},
      isSigned: scenario.requiresCertificates ?? false,
      faults: { latencyMs: [1, 10], lossRate: seed % 2 === 0 ? 0.03 : 0, duplicateRate: 0 },
      stateMachines: factoriesOfFeaturesUnderTest,
    }
    const swarm = new ListSwarm(options, seed)
    swarm.network.pageLossRate = 0.3
    try {
      scenario.run(swarm, 1)
    } catch (thrown) {
      // The violations say why.
      if (!(thrown instanceof ScenarioAborted)) throw thrown
    }
    assert.deepEqual(swarm.violations, [])
  })
}
