/** Tests that a chaos schedule depends only on its seed, and is feasible. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { faultDefinitionOf } from '../../../simulations/chaos/plan/catalogue.ts'
import { scenarios } from '../../../simulations/chaos/plan/scenarios.ts'
import { type FaultRound, randomSchedule } from '../../../simulations/chaos/plan/schedule.ts'
import { fc } from '../../seed.ts'

const asked = fc.record({
  seed: fc.nat(),
  hosts: fc.integer({ min: 3, max: 32 }),
  durationMs: fc.integer({ min: 1_000, max: 600_000 }),
  scenario: fc.constantFrom(...scenarios),
})

describe('a schedule', () => {
  it('is the same for the same seed, and another one for another seed', () => {
    fc.assert(
      fc.property(asked, (options) => {
        assert.deepEqual(randomSchedule(options), randomSchedule(options))
      }),
    )
    const [first, second] = [1, 2].map((seed) => randomSchedule({ ...everything, seed }))
    assert.notDeepEqual(first?.rounds, second?.rounds)
  })

  it('counts its faults from 1, in the order in which they begin', () => {
    fc.assert(
      fc.property(asked, (options) => {
        const { rounds } = randomSchedule(options)
        const ids = rounds.flatMap(({ faults }) => faults.map(({ id }) => id))
        assert.deepEqual(
          ids,
          ids.map((_, index) => index + 1),
        )
        for (const { faults } of rounds) {
          const times = faults.map(({ atMs }) => atMs)
          assert.deepEqual(
            times,
            times.toSorted((a, b) => a - b),
          )
        }
      }),
    )
  })

  it('undoes each fault within its round', () => {
    forEachRound(({ forMs, faults }) => {
      assert.ok(forMs >= 5_000 && forMs <= 30_000)
      for (const { atMs, forMs: lasts } of faults) assert.ok(atMs + lasts <= forMs + 1)
    })
  })

  it('hits existing hosts, each once, as many as the kind of fault says', () => {
    forEachRound(({ faults }, hosts) => {
      for (const { name, hosts: hit } of faults) {
        assert.ok(hit.every((host) => host >= 0 && host < hosts))
        assert.equal(new Set(hit).size, hit.length)
        const counts = {
          one: hit.length === 1,
          pair: hit.length === 2,
          minority: hit.length * 2 < hosts && hit.length > 0,
          half: hit.length === hosts >> 1,
          all: hit.length === hosts,
          ring: hit.length === hosts,
        }
        assert.ok(
          counts[faultDefinitionOf(name).targetScope],
          `${name} hits ${hit.length} of ${hosts}`,
        )
      }
    })
  })

  it('does nothing else to a host whose agent or namespace it removes', () => {
    forEachRound(({ faults }) => {
      const alone = faults.filter(({ name }) => faultDefinitionOf(name).isExclusive)
      const hit = alone.flatMap(({ hosts }) => hosts)
      assert.equal(new Set(hit).size, hit.length)
    })
  })

  it('removes no namespace in which another fault must still be undone', () => {
    for (const { faults } of randomSchedule({ ...everything, seed: 1, durationMs: 36_000_000 })
      .rounds) {
      const taken = faults.filter(({ name }) => faultDefinitionOf(name).category === 'host')
      const inside = faults.filter(
        ({ name }) =>
          faultDefinitionOf(name).category !== 'host' &&
          ['one', 'pair'].includes(faultDefinitionOf(name).targetScope),
      )
      const hosts = new Set(taken.flatMap((fault) => fault.hosts))
      assert.ok(inside.every((fault) => fault.hosts.every((host) => !hosts.has(host))))
    }
  })

  it('draws each fault of its scenario, given time', () => {
    for (const scenario of scenarios) {
      const { rounds } = randomSchedule({ seed: 1, hosts: 12, durationMs: 36_000_000, scenario })
      const drawn = new Set(rounds.flatMap(({ faults }) => faults.map(({ name }) => name)))
      assert.deepEqual([...drawn].sort(), [...scenario.faults].sort(), scenario.name)
    }
  })
})

const [everything] = scenarios
  .filter(({ name }) => name === 'everything')
  .map((scenario) => ({ hosts: 12, durationMs: 600_000, scenario })) as [
  Omit<Parameters<typeof randomSchedule>[0], 'seed'>,
]

function forEachRound(check: (round: FaultRound, hosts: number) => void): void {
  fc.assert(
    fc.property(asked, (options) => {
      for (const round of randomSchedule(options).rounds) check(round, options.hosts)
    }),
  )
}
