/**
 * Plays the simulator's storms while containers of services come, change and go. `SEEDS=200` plays more, from `SEED` on.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SimulatedCluster, type SimulatedClusterOptions } from '../../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../../simulations/sim/host.ts'
import { Random } from '../../../simulations/sim/random.ts'
import { faultStormScenario } from '../../../simulations/sim/storm.ts'
import { SimulatedWorld } from '../../../simulations/sim/world.ts'
import type { Address } from '../../../src/core/ip/address.ts'
import { containsAddress } from '../../../src/core/ip/prefix.ts'
import { createStateMachine as createNames } from '../../../src/features/names/core/names.ts'
import { randomSeed as first } from '../../seed.ts'
import {
  collidingServiceNames,
  createStateMachine,
  makeServiceWorkload,
} from '../services/core/hosts.ts'

/** The two services of each pair want the same address. */
const pairs = Array.from({ length: 20 }, (_, at) => collidingServiceNames(2, `p${at}`))

class ServedSwarm extends SimulatedCluster {
  readonly names: string[] = []
  /** True once a service has moved because another has had its address. */
  hasConflict = false
  /** The address of each service from when all hosts have agreed on it. */
  readonly #agreed = new Map<string, Address>()
  readonly #random: Random
  #last: (Address | undefined)[][] = []

  constructor(options: SimulatedClusterOptions, seed: number) {
    super(options)
    this.#random = new Random(seed).fork().fork()
    this.#watch()
  }

  /** Soon after each fault, two hosts start a new pair at the same moment, and other containers change. */
  override addTimelineMark(what: string): void {
    super.addTimelineMark(what)
    const pair = pairs[this.names.length / 2]
    if (!pair) return
    this.names.push(...pair)
    const random = this.#random
    const delayMs = random.between(1_000, 4_000)
    for (const [at, host] of random.sample(this.hosts, 2).entries()) {
      this.world.after(0, () => this.allocateWithoutWaiting(host))
      this.world.after(delayMs, () => this.#describe(host, pair[at] ?? ''))
      if (random.chance(0.5)) this.world.after(2 * delayMs, () => this.releaseWithoutWaiting(host))
    }
  }

  #describe(host: SimulatedHost, fresh: string): void {
    const random = this.#random
    const known = [...this.#agreed.keys()]
    const wanted = [fresh, ...random.sample(known, Math.min(known.length, 2))]
    for (const { attachment, address, workload } of host.agent?.view().ipam.leases() ?? []) {
      const { state: _, ...ready } = workload ?? makeServiceWorkload(wanted.shift() ?? fresh)
      const details = {
        workload: random.chance(0.2) ? ({ ...ready, state: 'stopping' } as const) : ready,
      }
      host.command({ type: 'describe', attachment, address, details })
    }
  }

  /** Once all hosts know a service, no older one can turn up. Only a host that takes its subnet can still move it. */
  #watch(): void {
    const views = this.hosts.map(({ agent }) => agent?.view())
    const given = views.map((view) =>
      this.names.map((name) => view?.services?.addressesOf(name)[0]),
    )
    for (const [host, own] of given.entries()) {
      const texts = own.flatMap((address) => address?.text ?? [])
      assert.equal(new Set(texts).size, texts.length, 'no host gives an address twice')
      const isLost = (former: Address | undefined, at: number) =>
        former && former.text !== own[at]?.text && texts.includes(former.text)
      this.hasConflict ||= this.#last[host]?.some(isLost) ?? false
    }
    for (const [at, name] of this.names.entries()) {
      const found = given.map((own) => own[at])
      const agreed = this.#agreed.get(name)
      const moved = agreed && found.find((address) => address && address.text !== agreed.text)
      const isClaimed = (address: Address) =>
        views.some((view) =>
          view?.claims.some(({ claim }) => containsAddress(claim.prefix, address)),
        )
      const isKnown = agreed && found.some((address) => address?.text === agreed.text)
      if (moved && isClaimed(agreed)) this.#agreed.delete(name)
      else
        assert.ok(
          !moved || isKnown,
          `${name} has moved from ${agreed?.text} to ${moved?.text} at ${this.world.now}`,
        )
      if (found[0] && found.every((address) => address?.text === found[0]?.text))
        this.#agreed.set(name, found[0])
    }
    this.#last = given
    this.world.after(200, () => this.#watch())
  }
}

function assertAgreed(swarm: ServedSwarm, name: string): void {
  const views = swarm.running.flatMap(({ agent }) => agent?.view() ?? [])
  const leases = views.flatMap(({ ipam }) => ipam.leases())
  const own = leases.filter(({ workload }) => `${workload?.service}.${workload?.project}` === name)
  const ready = own.flatMap(({ address, workload }) => (workload?.state ? [] : address.text)).sort()
  const [address] = views[0]?.services?.addressesOf(name) ?? []
  assert.ok(address || own.length === 0, `${name} has an address`)
  if (!address) return
  for (const view of views) {
    assert.deepEqual(view.services?.addressesOf(name), [address])
    assert.deepEqual(
      view
        .translationOf?.(address)
        ?.targets.map(({ text }) => text)
        .sort(),
      ready,
    )
    assert.ok(!view.own.claims.some(({ prefix }) => containsAddress(prefix, address)))
  }
  for (const { kernel } of swarm.running)
    assert.ok(kernel.routes.some(({ prefix, owned }) => owned && containsAddress(prefix, address)))
}

test('under storms, no two services keep one address, and only a conflict changes one', async (t) => {
  let conflicts = 0
  for (let seed = first; seed < first + Number(process.env.SEEDS ?? 8); seed += 1) {
    const nodes = [3, 4, 5, 6, 8][seed % 5] ?? 3
    await t.test(`storm ${seed}`, () => {
      const scenario = faultStormScenario(seed)
      const options: SimulatedClusterOptions = {
        world: new SimulatedWorld(seed),
        nodes,
        pool: scenario.pool(nodes),
        seeds: scenario.seeds(nodes),
        timing: scenario.timing ?? {},
        isSigned: scenario.requiresCertificates ?? false,
        faults: { latencyMs: [1, 10], lossRate: seed % 2 === 0 ? 0.03 : 0, duplicateRate: 0 },
        stateMachines: [createStateMachine, createNames],
      }
      const swarm = new ServedSwarm(options, seed)
      scenario.run(swarm, 1)
      swarm.world.runFor(30_000)
      // A new cluster has no services.
      assert.deepEqual(
        swarm.violations.filter(({ message }) => message !== 'only here: service-unready'),
        [],
      )
      for (const name of swarm.names) assertAgreed(swarm, name)
      conflicts += Number(swarm.hasConflict)
    })
  }
  t.diagnostic(`${conflicts} storms had conflicts`)
  assert.ok(conflicts > 0)
})
