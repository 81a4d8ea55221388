/** Switches encryption on in a running cluster of simulated hosts, as `starling set encrypt=required` does. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { enableEncryption } from '../../simulations/sim/make-host.ts'
import { defaultScenarioPool, firstHostAsSeed } from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import { startWireguardKeepalives } from '../../simulations/sim/sites.ts'
import { stagedEncryption } from '../../simulations/sim/stageable-setting.ts'
import { canReach, crashAndRestart, problemCodesOf } from './encrypted-cluster.ts'

function story(
  name: string,
  play: (cluster: SimulatedCluster, hosts: [SimulatedHost, SimulatedHost, SimulatedHost]) => void,
): void {
  const whole = (cluster: SimulatedCluster) => {
    startWireguardKeepalives(cluster)
    cluster.start(cluster.hosts, 500)
    cluster.settle('start')
    play(cluster, cluster.hosts as [SimulatedHost, SimulatedHost, SimulatedHost])
  }
  const scenario = {
    name,
    guarantee: '',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: whole,
  }
  const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
  test(name, () =>
    assert.deepEqual(simulate({ scenario, nodes: 3, seed: 1, faults }).violations, []),
  )
}

function set(cluster: SimulatedCluster, host: SimulatedHost, value: 'required' | 'off'): void {
  crashAndRestart(cluster, host, () => {
    if (value === 'off') host.encryption = undefined
    else enableEncryption(host, { isRequired: true, isRelay: true }, cluster.world.random.bytes(32))
    host.configOverrides = { staged: value === 'off' ? [] : ['encrypt'] }
  })
  cluster.monitor.runUnmeasured(30_000)
}

const requires = ({ agent }: SimulatedHost): boolean =>
  agent?.view().own.wireguard?.isRequired === true

const waitsFor = ({ agent }: SimulatedHost) =>
  agent?.view().problems.flatMap((each) => (each.code === 'setting-staged' ? each.nodes : []))

story('hosts require encryption only once the last one offers it', (cluster, [a, b, c]) => {
  set(cluster, b, 'required')
  set(cluster, a, 'required')
  assert.deepEqual([a, b].map(waitsFor), [[c.name], [c.name]])
  assert.ok(!requires(a) && canReach(cluster, a, c) && canReach(cluster, a, b))
  set(cluster, c, 'required')
  for (const host of cluster.hosts) {
    assert.ok(requires(host) && canReach(cluster, host, host === a ? b : a), host.name)
    assert.deepEqual(problemCodesOf(host), [])
  }
})

story(
  'neither a restart nor a host without encryption makes a host fall back',
  (cluster, [a, b, c]) => {
    for (const host of cluster.hosts) set(cluster, host, 'required')
    set(cluster, c, 'off')
    crashAndRestart(cluster, a)
    cluster.world.runFor(1)
    assert.ok(requires(a))
    cluster.monitor.runUnmeasured(30_000)
    assert.ok(requires(a) && requires(b) && !canReach(cluster, a, c))
    // A host that the operator has set back waits again.
    set(cluster, a, 'off')
    set(cluster, a, 'required')
    assert.deepEqual(waitsFor(a), [c.name])
  },
)

story('hosts wait for one that is down', (cluster, [a, b, c]) => {
  cluster.powerOff(c)
  for (const host of [a, b]) set(cluster, host, 'required')
  assert.deepEqual(waitsFor(a), [c.name])
  cluster.command(a, { type: 'evict', node: c.name })
  cluster.monitor.runUnmeasured(90_000)
  assert.ok(requires(a) && requires(b))
})

story('a closed port keeps the way back open', (cluster, [a, b, c]) => {
  c.wireguard.isBlocked = true
  for (const host of cluster.hosts) set(cluster, host, 'required')
  assert.deepEqual(cluster.hosts.map(requires), [false, false, false])
  assert.deepEqual(waitsFor(b), [c.name])
  set(cluster, c, 'off')
  assert.ok(canReach(cluster, a, c))
})

story('the full effect waits until the decision is on the disk', (cluster, [a, b, c]) => {
  for (const host of [a, b]) set(cluster, host, 'required')
  a.store.state = 'full'
  set(cluster, c, 'required')
  assert.deepEqual([a, b].map(requires), [false, true])
  a.store.state = 'well'
  cluster.monitor.runUnmeasured(10_000)
  assert.ok(requires(a))
})

for (const evidence of ['the kernel', 'the settings directory', 'a peer'] as const)
  story(`after a restore, ${evidence} shows that encryption is required`, (cluster, [a, b, c]) => {
    const state = a.store.load()
    if (evidence !== 'the settings directory') a.enforcedSettings = undefined
    for (const host of cluster.hosts) set(cluster, host, 'required')
    set(cluster, c, 'off')
    if (evidence !== 'a peer') for (const host of [b, c]) cluster.crash(host)
    crashAndRestart(cluster, a, () => {
      cluster.restoreBackup(a, state)
      if (evidence !== 'the kernel') a.kernel.reboot()
    })
    cluster.world.runFor(evidence === 'a peer' ? 1_000 : 1)
    assert.ok(requires(a))
    cluster.monitor.runUnmeasured(60_000)
    assert.ok(stagedEncryption.isInKernel(a))
  })
