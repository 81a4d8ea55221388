/** Switches encryption on in a running cluster of simulated hosts, as `starling set encrypt=required` does. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { enableEncryption } from '../../simulations/sim/make-host.ts'
import { defaultScenarioPool, firstHostAsSeed } from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { startWireguardKeepalives } from '../../simulations/sim/sites.ts'
import { canReach, crashAndRestart, problemCodesOf } from './stories.ts'

function story(
  name: string,
  play: (swarm: SimulatedCluster, hosts: [SimulatedHost, SimulatedHost, SimulatedHost]) => void,
): void {
  const whole = (swarm: SimulatedCluster) => {
    startWireguardKeepalives(swarm)
    swarm.start(swarm.hosts, 500)
    swarm.settle('start')
    play(swarm, swarm.hosts as [SimulatedHost, SimulatedHost, SimulatedHost])
  }
  const scenario = {
    name,
    promise: '',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: whole,
  }
  const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
  test(name, () =>
    assert.deepEqual(simulate({ scenario, nodes: 3, seed: 1, faults }).violations, []),
  )
}

function set(swarm: SimulatedCluster, host: SimulatedHost, value: 'required' | 'off'): void {
  crashAndRestart(swarm, host, () => {
    if (value === 'off') host.encryption = undefined
    else enableEncryption(host, { isRequired: true, isRelay: true }, swarm.world.random.bytes(32))
    host.nextStart = { staged: value === 'off' ? [] : ['encrypt'] }
  })
  swarm.referee.rest(30_000)
}

const requires = ({ agent }: SimulatedHost): boolean =>
  agent?.view().own.wireguard?.isRequired === true

const waitsFor = ({ agent }: SimulatedHost) =>
  agent?.view().problems.flatMap((each) => (each.code === 'setting-staged' ? each.nodes : []))

story('hosts require encryption only once the last one offers it', (swarm, [a, b, c]) => {
  set(swarm, b, 'required')
  set(swarm, a, 'required')
  assert.deepEqual([a, b].map(waitsFor), [[c.name], [c.name]])
  assert.ok(!requires(a) && canReach(swarm, a, c) && canReach(swarm, a, b))
  set(swarm, c, 'required')
  for (const host of swarm.hosts) {
    assert.ok(requires(host) && canReach(swarm, host, host === a ? b : a), host.name)
    assert.deepEqual(problemCodesOf(host), [])
  }
})

story(
  'neither a restart nor a host without encryption makes a host fall back',
  (swarm, [a, b, c]) => {
    for (const host of swarm.hosts) set(swarm, host, 'required')
    set(swarm, c, 'off')
    crashAndRestart(swarm, a)
    swarm.world.runFor(1)
    assert.ok(requires(a))
    swarm.referee.rest(30_000)
    assert.ok(requires(a) && requires(b) && !canReach(swarm, a, c))
    // A host that the operator has set back waits again.
    set(swarm, a, 'off')
    set(swarm, a, 'required')
    assert.deepEqual(waitsFor(a), [c.name])
  },
)

story('hosts wait for one that is down', (swarm, [a, b, c]) => {
  swarm.powerOff(c)
  for (const host of [a, b]) set(swarm, host, 'required')
  assert.deepEqual(waitsFor(a), [c.name])
  swarm.command(a, { type: 'evict', node: c.name })
  swarm.referee.rest(90_000)
  assert.ok(requires(a) && requires(b))
})

story('a closed port keeps the way back open', (swarm, [a, b, c]) => {
  c.wireguard.isBlocked = true
  for (const host of swarm.hosts) set(swarm, host, 'required')
  assert.deepEqual(swarm.hosts.map(requires), [false, false, false])
  assert.deepEqual(waitsFor(b), [c.name])
  set(swarm, c, 'off')
  assert.ok(canReach(swarm, a, c))
})

story('the full effect waits until the decision is on the disk', (swarm, [a, b, c]) => {
  for (const host of [a, b]) set(swarm, host, 'required')
  a.store.state = 'full'
  set(swarm, c, 'required')
  assert.deepEqual([a, b].map(requires), [false, true])
  a.store.state = 'well'
  swarm.referee.rest(10_000)
  assert.ok(requires(a))
})
