/**
 * Replays the fault schedule of a chaos run deterministically in the simulator, with the same faults on the same hosts.
 */

import type { Millis } from '../../src/core/step/rng.ts'
import { type FaultName, faultDefinitionOf } from '../chaos/plan/catalogue.ts'
import { areSeparatedByRingPartition } from '../chaos/plan/ring.ts'
import type { ChaosSchedule, FaultRound, ScheduledFault } from '../chaos/plan/schedule.ts'
import { prefixOf } from '../literal.ts'
import type { SimulatedCluster } from './cluster.ts'
import { faults, noopRepair, startStoppedHosts } from './faults.ts'
import type { SimulatedHost } from './host.ts'
import { defaultScenarioPool, firstHostAsSeed, ownedRoutesOf, type Scenario } from './scenario.ts'

export const scenarioFromSchedule = (schedule: ChaosSchedule, file: string): Scenario => ({
  name: 'schedule',
  chosenBy: `--schedule ${file}`,
  promise: 'what containers went through is all right again, here as well',
  nodesMin: 3,
  seeds: firstHostAsSeed,
  pool: defaultScenarioPool,
  // The same timing that the chaos runs use for real agents.
  timing: { displacedMs: 3_000, tenureMs: 3_000 },
  play: (swarm) => play(swarm, schedule),
})

interface Victims {
  readonly swarm: SimulatedCluster
  readonly fault: ScheduledFault
  readonly hosts: readonly SimulatedHost[]
}

/** Repairs the fault. */
type Mend = () => void
/** Injects a fault and returns its repair function, or undefined if the fault cannot apply at the moment. */
type Play = (victims: Victims) => Mend | undefined

const rightMs = 30_000
const turnMs = 1_000

const like =
  (name: keyof typeof faults): Play =>
  ({ swarm, hosts }) =>
    faults[name](swarm, hosts)

const crash = like('crash')

const crashAtOnce: Play = (victims) => {
  crash(victims)?.()
  return noopRepair
}

const cut: Play = ({ swarm, hosts }) => {
  if (swarm.hosts.some(({ config }) => swarm.network.groupOf(config.self) !== 0)) return undefined
  return faults.partition(swarm, hosts)
}

const mute =
  (isBothWays: boolean): Play =>
  ({ swarm, hosts: [host, other] }) => {
    if (!host) return undefined
    const peers = other ? [other] : swarm.hosts.filter((each) => each !== host)
    const ids = (some: readonly SimulatedHost[]) => some.map(({ config }) => config.self)
    swarm.network.mute(ids([host]), ids(peers))
    if (isBothWays) swarm.network.mute(ids(peers), ids([host]))
    return () => swarm.network.unmute()
  }

const drift = like('drift')

/** The simulator's equivalent of each chaos fault. Faults without an equivalent are omitted. */
const plays: Readonly<Partial<Record<FaultName, Play>>> = {
  'kill-agent': crashAtOnce,
  'kill-reader': like('overrun'),
  'kill-at-sync': ({ swarm, fault, hosts }) => {
    const hit = hosts.filter((host) => host.isRunning)
    const write = 1 + Math.floor(fault.share * 4)
    for (const host of hit) {
      swarm.crash(host)
      host.crashAt = { write, moment: 'after' }
    }
    startStoppedHosts(swarm, hit)
    return () => {
      for (const host of hit) host.crashAt = undefined
      startStoppedHosts(swarm, hit)
    }
  },
  'stop-agent': crash,
  'freeze-agent': like('freeze'),
  'starve-agent': like('slow-kernel'),
  'kill-all-agents': like('mass-restart'),
  'restart-in-turn': ({ swarm, hosts }) => {
    for (const host of hosts) {
      if (host.isRunning) swarm.crash(host)
      startStoppedHosts(swarm, [host])
      swarm.world.runFor(turnMs)
    }
    return noopRepair
  },
  'recreate-agent': crashAtOnce,
  'change-settings': crashAtOnce,
  'little-memory': crashAtOnce,
  'no-names': crashAtOnce,
  'old-name': crashAtOnce,
  'set-up-anew': ({ swarm, hosts: [host] }) => {
    if (!host?.isRunning || !swarm.isRecordReplicated(host)) return undefined
    swarm.setUpAnew(host)
    return noopRepair
  },
  'power-off': like('power-off'),
  'replace-host': ({ swarm, hosts: [host] }) => {
    if (!host?.isRunning || !swarm.isRecordReplicated(host)) return undefined
    swarm.powerOff(host)
    return () => {
      swarm.powerOn(host)
      swarm.setUpAnew(host)
    }
  },
  'cut-off': cut,
  'cut-minority': cut,
  'cut-halves': cut,
  'cut-pair': mute(true),
  'wrong-neighbour': mute(true),
  'one-way': mute(false),
  'cut-ring': ({ swarm, fault, hosts }) => {
    const ids = (some: readonly SimulatedHost[]) => some.map(({ config }) => config.self)
    for (const [at, host] of hosts.entries()) {
      const far = hosts.filter((_, other) =>
        areSeparatedByRingPartition(fault.hosts, fault.hosts[at] ?? 0, fault.hosts[other] ?? 0),
      )
      swarm.network.mute(ids([host]), ids(far))
    }
    return () => swarm.network.unmute()
  },
  flap: (victims) => {
    let fix = cut(victims)
    if (!fix) return undefined
    let isOver = false
    const turn = () => {
      if (isOver) return
      if (fix) fix()
      fix = fix ? undefined : cut(victims)
      victims.swarm.world.after(turnMs, turn)
    }
    victims.swarm.world.after(turnMs, turn)
    return () => {
      isOver = true
      fix?.()
    }
  },
  'carrier-lost': like('link-flap'),
  'delete-routes': drift,
  'flush-routes': drift,
  'replace-routes': ({ swarm, hosts: [host] }) => {
    if (!host) return undefined
    const planted = ownedRoutesOf(host).map(({ prefix, metric }) => {
      const route = { prefix, metric, target: { type: 'unreachable' } as const }
      swarm.plant(host, route)
      return route
    })
    return () => {
      for (const route of planted) swarm.unplant(host, route)
    }
  },
  'announce-storm': ({ swarm, hosts: [host] }) => {
    if (!host?.isRunning) return undefined
    const prefix = prefixOf('10.200.0.0/24')
    swarm.command(host, { type: 'announce', prefix })
    return () => {
      if (host.isRunning) swarm.command(host, { type: 'withdraw', prefix })
    }
  },
}

function play(swarm: SimulatedCluster, { rounds }: ChaosSchedule): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(5_000)
  const absentees = new Set<FaultName>()
  for (const round of rounds) {
    playRound(swarm, round, absentees)
    const boundMs = Math.max(
      rightMs,
      ...round.faults.map(({ name }) => faultDefinitionOf(name).rightWithinMs),
    )
    swarm.settle(`round ${round.number}`, boundMs)
    swarm.referee.rest(5_000)
  }
  if (absentees.size > 0) swarm.remark(`left out: ${[...absentees].join(', ')}`)
}

/**
 * Injects and repairs one round of faults at their scheduled times. If the simulator cannot inject a fault, skips it
 * and adds its name to `absentees`.
 */
function playRound(
  swarm: SimulatedCluster,
  { faults, forMs }: FaultRound,
  absentees: Set<FaultName>,
): void {
  const { world } = swarm
  const from = world.now
  const due: { readonly at: Millis; readonly act: () => void }[] = faults.map((fault) => ({
    at: from + fault.atMs,
    act: () => {
      const hosts = fault.hosts.flatMap((number) => swarm.hosts[number] ?? [])
      const fix = plays[fault.name]?.({ swarm, fault, hosts })
      swarm.mark(fault.name)
      if (fix) due.push({ at: from + fault.atMs + fault.forMs, act: fix })
      else absentees.add(fault.name)
    },
  }))
  while (due.length > 0) {
    due.sort((a, b) => a.at - b.at)
    const next = due.shift()
    if (!next) break
    world.runFor(Math.max(0, next.at - world.now))
    next.act()
  }
  world.runFor(Math.max(0, from + forMs - world.now))
}
