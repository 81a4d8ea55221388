/** Switches isolation on host by host during the simulator's storms. `SEEDS=200` plays more, from `SEED` on. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SimulatedCluster } from '../../../../simulations/sim/cluster.ts'
import { startStoppedHosts } from '../../../../simulations/sim/faults.ts'
import type { SimulatedHost } from '../../../../simulations/sim/host.ts'
import { simulate } from '../../../../simulations/sim/simulate.ts'
import { loadStoredLeases } from '../../../../simulations/sim/stored.ts'
import { type FaultStormHooks, faultStormScenario } from '../../../../simulations/sim/storm.ts'
import type { Address } from '../../../../src/core/ip/address.ts'
import { rulesThatAllowConnection } from '../../../../src/features/policy/core/allowed/network-policy.ts'
import { randomSeed as first } from '../../../seed.ts'
import { makeNomadWorkload } from './hosts.ts'
import { stagedIsolation } from './staged-isolation.ts'

const rolloutMs = 60_000

/** Every host has a container of one project from before the storm. */
class IsolationRollout implements FaultStormHooks {
  readonly #cluster: SimulatedCluster
  readonly #isEarly: boolean
  readonly #enforcing = new Set<SimulatedHost>()
  #isChecking = true

  constructor(cluster: SimulatedCluster, isEarly: boolean) {
    this.#cluster = cluster
    this.#isEarly = isEarly
  }

  duringHarmlessFaults(): void {
    const cluster = this.#cluster
    for (const host of cluster.hosts) {
      cluster.allocate(host, 1)
      for (const { attachment, address } of host.agent?.view().ipam.leases() ?? [])
        host.command({ type: 'describe', attachment, address, details: makeNomadWorkload('shop') })
    }
    cluster.world.runFor(100)
    if (this.#isEarly) this.#rollOut({ keepsProject: true })
  }

  duringAllFaults(): void {
    if (this.#isEarly) this.#expectIsolated()
    else this.#rollOut({ keepsProject: false })
  }

  afterFaults(): void {
    this.#cluster.world.runFor(rolloutMs)
  }

  afterRecovery(): void {
    const cluster = this.#cluster
    const present = new Set(cluster.hosts.map(({ config }) => config.self))
    for (const { record } of cluster.host(0).agent?.view().nodes ?? [])
      if (!present.has(record.origin))
        cluster.host(0).command({ type: 'evict', node: record.origin })
    cluster.world.runFor(3 * rolloutMs)
    this.#expectIsolated()
    this.#isChecking = false
  }

  /** Only harmless faults leave every host in the cluster, so only then must no member of the project be refused. */
  #rollOut({ keepsProject }: { readonly keepsProject: boolean }): void {
    const cluster = this.#cluster
    const { world } = cluster
    for (const index of cluster.hosts.keys())
      world.after(world.random.between(0, rolloutMs), () => {
        const host = cluster.host(index)
        host.configOverrides = { staged: ['isolate'] }
        stagedIsolation.set(host)
        if (!host.isRunning) return
        cluster.crash(host)
        startStoppedHosts(cluster, [host])
      })
    const members = keepsProject ? cluster.hosts.map((host) => this.#memberOn(host)) : []
    const endsAt = world.now + rolloutMs + 10_000
    const check = () => {
      for (const host of cluster.running) this.#check(host, world.now < endsAt ? members : [])
      if (this.#isChecking && cluster.violations.length === 0) world.after(100, check)
    }
    check()
  }

  #memberOn({ agent, name }: SimulatedHost): Address {
    return agent?.view().ipam.leases().at(-1)?.address ?? assert.fail(name)
  }

  #check(host: SimulatedHost, members: readonly Address[]): void {
    const cluster = this.#cluster
    const { policy } = host.agent?.view() ?? {}
    const isEnforcing = policy !== undefined && policy.source.isolatesProjects === true
    cluster.expect(isEnforcing || !this.#enforcing.has(host), 'it fell back', host.name)
    if (isEnforcing) this.#enforcing.add(host)
    for (const { ingress, addresses, identity } of policy?.containersInKernel ?? []) {
      const [server] = addresses
      if (!ingress.rules || !server || !identity) continue
      const { rules } = ingress
      const refused = members.filter(
        (peer) =>
          isLeased(cluster, peer) && rulesThatAllowConnection(rules, { peer, server }).length === 0,
      )
      cluster.expect(refused.length === 0, `it refuses ${refused[0]?.text}`, host.name)
    }
  }

  #expectIsolated(): void {
    for (const { agent, name } of this.#cluster.hosts)
      this.#cluster.expect(
        agent?.view().policy?.containersInKernel !== undefined,
        'it has no rules',
        name,
      )
  }
}

/** A restored state may have lost the description, and the storm ends containers too. */
const isLeased = ({ hosts }: SimulatedCluster, address: Address): boolean =>
  hosts.some((host) =>
    loadStoredLeases(host).some((each) => each.address.text === address.text && each.workload),
  )

for (let seed = first; seed < first + Number(process.env.SEEDS ?? 4); seed += 1) {
  test(`storm ${seed}: isolation cuts no project apart, and never falls back`, () => {
    const scenario = faultStormScenario(
      seed,
      undefined,
      (cluster) => new IsolationRollout(cluster, seed % 2 === 1),
    )
    const { violations } = simulate({ scenario, nodes: 3 + (seed % 4), seed })
    assert.deepEqual(violations, [])
  })
}
