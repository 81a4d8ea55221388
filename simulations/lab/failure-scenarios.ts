/**
 * Failure scenarios for real hosts, with the checks during and after each. They have the same names as in the
 * simulator.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { expectEqual } from './checkers.ts'
import { ip } from './iproute.ts'
import type { ScenarioCluster } from './stage.ts'

export interface FailureScenario {
  readonly name: string
  readonly guarantee: string
  /** Runs the scenario. If it freezes an agent, the freeze lasts at least `frozenMs`. */
  run(cluster: ScenarioCluster, frozenMs: number): Promise<void>
}

/** The scenarios, in the order in which they run. Each leaves the hosts as it found them. */
export const failureScenarios: readonly FailureScenario[] = [
  {
    name: 'crash-restart',
    guarantee: 'an agent killed by kill -9 costs no route, and is missed until it is back',
    run: crashRestart,
  },
  {
    name: 'freeze',
    guarantee: 'an agent that stands still costs no route, and judges nobody when it goes on',
    run: freeze,
  },
  {
    name: 'link-down',
    guarantee: 'a host whose link goes down is unreachable, and comes back to all its routes',
    run: linkDown,
  },
  {
    name: 'hosts-die',
    guarantee: 'hosts that fall silent with their carrier up are unreachable until they are back',
    run: hostsDie,
  },
  {
    name: 'partition-and-heal',
    guarantee: 'two halves of a switch miss each other, and take it back when they meet',
    run: partitionAndHeal,
  },
  {
    name: 'one-way',
    guarantee: 'a host that nobody hears, though it hears all, is unreachable until it is heard',
    run: oneWay,
  },
  {
    name: 'mass-restart',
    guarantee: 'all agents are killed at once, and not one route changes until they are back',
    run: massRestart,
  },
  {
    name: 'address-changes',
    guarantee: 'a host with another address keeps its subnet, and all routes follow it',
    run: addressChanges,
  },
  {
    name: 'set-up-anew',
    guarantee: 'a host recreated without its state twice leaves one subnet taken',
    run: reinstallHost,
  },
]

async function crashRestart(cluster: ScenarioCluster): Promise<void> {
  const { victim, seed } = cluster
  await cluster.expectNoRouteChanges(async () => {
    await victim.stopAgent('SIGKILL')
    await cluster.waitForOutput(seed, ['peers'], new RegExp(`^${victim.name} +agent down`))
    await cluster.waitForOutput(
      seed,
      ['status'],
      /the agent of h\d+ does not answer, but its host does.*found by h\d+, h\d/,
    )
    await cluster.waitForOutput(seed, ['status'], / connected, 1 agent down/)
    await cluster.settle('without the agent', { agentsDown: [victim] })
    await cluster.start(victim)
    await cluster.settle('the agent is back')
  })
}

async function freeze(cluster: ScenarioCluster, frozenMs: number): Promise<void> {
  const { victim, seed } = cluster
  await cluster.expectNoRouteChanges(async () => {
    victim.signalAgent('SIGSTOP')
    await sleep(frozenMs)
    await cluster.waitForOutput(seed, ['peers'], new RegExp(`^${victim.name} +agent down`))
    await cluster.settle('while it stands still', { agentsDown: [victim] })
    victim.signalAgent('SIGCONT')
    await cluster.waitForOutput(seed, ['peers'], new RegExp(`^${victim.name} +connected`))
    await cluster.settle('it goes on')
  })
}

async function linkDown(cluster: ScenarioCluster): Promise<void> {
  const { victim } = cluster
  await ip(`-n ${victim.namespace} link set eth0 down`)
  await cluster.settle('without the link', { hostsDown: [victim] })
  await ip(`-n ${victim.namespace} link set eth0 up`)
  await cluster.settle('the link is back')
}

async function hostsDie(cluster: ScenarioCluster): Promise<void> {
  const { seed } = cluster
  const victims = cluster.hosts.slice(-Math.max(1, Math.floor(cluster.hosts.length / 5)))
  const [first] = victims
  for (const victim of victims) await victim.disconnect()
  await cluster.settle('without them', { hostsDown: victims })
  await cluster.waitForOutput(
    seed,
    ['peers'],
    new RegExp(`^${first?.name} +host down \\d+ s \\(h\\d+, h\\d`),
  )
  const shown = `/22 +${first?.name} +unreachable +unreachable +in kernel`
  await cluster.waitForOutput(seed, ['routes'], new RegExp(shown))
  for (const victim of victims) {
    await cluster.settle(`${victim.name}, alone`, { hostsDown: cluster.hostsExcept(victim) })
  }
  for (const victim of victims) await victim.reconnect()
  await cluster.settle('they are back')
}

async function partitionAndHeal(cluster: ScenarioCluster): Promise<void> {
  const { seed, hosts } = cluster
  const half = Math.ceil(hosts.length / 2)
  const here = hosts.slice(0, half)
  const there = hosts.slice(half)
  await ip(`-n ${seed.switch} link add br1 type bridge`)
  await ip(`-n ${seed.switch} link set br1 up`)
  for (const host of there) await host.reconnect('br1')
  await cluster.settlePartitions('apart', [here, there])
  for (const host of there) await host.reconnect()
  await ip(`-n ${seed.switch} link del br1`)
  await cluster.settle('they meet')
}

async function oneWay(cluster: ScenarioCluster): Promise<void> {
  const { victim } = cluster
  // Make the switch drop everything that the host sends, including ARP. Packets to the host still arrive.
  await ip(
    `netns exec ${victim.switch} nft add table bridge deaf ; add chain bridge deaf ways { type filter hook forward priority 0 ; } ; add rule bridge deaf ways iifname ${victim.port} drop`,
  )
  await cluster.settle('nobody hears it', { hostsDown: [victim] })
  await ip(`netns exec ${victim.switch} nft delete table bridge deaf`)
  await cluster.settle('it is heard')
}

async function massRestart(cluster: ScenarioCluster): Promise<void> {
  await cluster.expectNoRouteChanges(async () => {
    await Promise.all(cluster.hosts.map((host) => host.stopAgent('SIGKILL')))
    for (const host of cluster.hosts) await cluster.start(host)
    await cluster.settle('all are back')
  })
}

async function addressChanges(cluster: ScenarioCluster): Promise<void> {
  const { victim } = cluster
  const subnet = cluster.subnetOf(victim)
  await cluster.changeAddress(victim, '10.0.1.250')
  await cluster.settle('it is elsewhere')
  await cluster.changeAddress(victim, victim.address)
  await cluster.settle('it is where it was')
  expectEqual(cluster.subnetOf(victim), subnet, `the subnet of ${victim.name}`)
}

async function reinstallHost(cluster: ScenarioCluster): Promise<void> {
  const { victim, seed, hosts } = cluster
  for (let round = 1; round <= 2; round += 1) {
    const after = seed.logLines.length
    await cluster.reinstall(victim)
    await seed.waitForNote('node-evicted', { after, timeoutMs: 90_000 })
    await cluster.settle(`set up anew, ${round === 1 ? 'once' : 'twice'}`)
  }
  expectEqual((await seed.callApi('Claims')).claims.length, hosts.length, 'claims')
}
