/**
 * Replays the fault schedule of a chaos run deterministically in the simulator, with the same faults on the same hosts.
 */

import type { Millis } from '../../src/core/step/rng.ts'
import { type FaultName, faultDefinitionOf } from '../chaos/plan/catalogue.ts'
import { areTooFarApartInRing } from '../chaos/plan/ring.ts'
import type { ChaosSchedule, FaultRound, ScheduledFault } from '../chaos/plan/schedule.ts'
import { parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import { noopRepair, simulatedFaultInjectors, startStoppedHosts } from './faults.ts'
import type { SimulatedHost } from './host.ts'
import { defaultScenarioPool, firstHostAsSeed, ownedRoutesOf, type Scenario } from './scenario.ts'

export const scenarioFromSchedule = (schedule: ChaosSchedule, file: string): Scenario => ({
  name: 'schedule',
  selectionFlags: `--schedule ${file}`,
  guarantee: 'what containers went through is all right again, here as well',
  nodesMin: 3,
  seeds: firstHostAsSeed,
  pool: defaultScenarioPool,
  // The same timing that the chaos runs use for real agents.
  timing: { displacedMs: 3_000, tenureMs: 3_000 },
  run: (cluster) => replaySchedule(cluster, schedule),
})

interface FaultContext {
  readonly cluster: SimulatedCluster
  readonly fault: ScheduledFault
  readonly hosts: readonly SimulatedHost[]
}

/** Repairs the fault. */
type RepairFault = () => void
/** Injects a fault and returns its repair function, or undefined if the fault cannot apply at the moment. */
type InjectFault = (context: FaultContext) => RepairFault | undefined

const minRecoveryTimeoutMs = 30_000
const stepIntervalMs = 1_000

const simulatorFault =
  (name: keyof typeof simulatedFaultInjectors): InjectFault =>
  ({ cluster, hosts }) =>
    simulatedFaultInjectors[name](cluster, hosts)

const crash = simulatorFault('crash')

const crashAndRestart: InjectFault = (victims) => {
  crash(victims)?.()
  return noopRepair
}

const partition: InjectFault = ({ cluster, hosts }) => {
  if (cluster.hosts.some(({ config }) => cluster.network.groupOf(config.self) !== 0))
    return undefined
  return simulatedFaultInjectors.partition(cluster, hosts)
}

const mute =
  (isBothWays: boolean): InjectFault =>
  ({ cluster, hosts: [host, other] }) => {
    if (!host) return undefined
    const peers = other ? [other] : cluster.hosts.filter((each) => each !== host)
    const ids = (some: readonly SimulatedHost[]) => some.map(({ config }) => config.self)
    cluster.network.mute(ids([host]), ids(peers))
    if (isBothWays) cluster.network.mute(ids(peers), ids([host]))
    return () => cluster.network.unmute()
  }

const drift = simulatorFault('drift')

/** The simulator's equivalent of each chaos fault. Faults without an equivalent are omitted. */
const injectorsByFault: Readonly<Partial<Record<FaultName, InjectFault>>> = {
  'kill-agent': crashAndRestart,
  'kill-reader': simulatorFault('overrun'),
  'kill-at-sync': ({ cluster, fault, hosts }) => {
    const hit = hosts.filter((host) => host.isRunning)
    const write = 1 + Math.floor(fault.share * 4)
    for (const host of hit) {
      cluster.crash(host)
      host.crashAt = { write, moment: 'after' }
    }
    startStoppedHosts(cluster, hit)
    return () => {
      for (const host of hit) host.crashAt = undefined
      startStoppedHosts(cluster, hit)
    }
  },
  'stop-agent': crash,
  'freeze-agent': simulatorFault('freeze'),
  'starve-agent': simulatorFault('slow-kernel'),
  'kill-all-agents': simulatorFault('mass-restart'),
  'restart-in-turn': ({ cluster, hosts }) => {
    for (const host of hosts) {
      if (host.isRunning) cluster.crash(host)
      startStoppedHosts(cluster, [host])
      cluster.world.runFor(stepIntervalMs)
    }
    return noopRepair
  },
  'recreate-agent': crashAndRestart,
  'change-settings': crashAndRestart,
  'little-memory': crashAndRestart,
  'no-names': crashAndRestart,
  'old-name': crashAndRestart,
  'set-up-anew': ({ cluster, hosts: [host] }) => {
    if (!host?.isRunning || !cluster.isRecordReplicated(host)) return undefined
    cluster.reinstall(host)
    return noopRepair
  },
  'power-off': simulatorFault('power-off'),
  'replace-host': ({ cluster, hosts: [host] }) => {
    if (!host?.isRunning || !cluster.isRecordReplicated(host)) return undefined
    cluster.powerOff(host)
    return () => {
      cluster.powerOn(host)
      cluster.reinstall(host)
    }
  },
  'cut-off': partition,
  'cut-minority': partition,
  'cut-halves': partition,
  'cut-pair': mute(true),
  'wrong-neighbour': mute(true),
  'one-way': mute(false),
  'cut-ring': ({ cluster, fault, hosts }) => {
    const ids = (some: readonly SimulatedHost[]) => some.map(({ config }) => config.self)
    for (const [at, host] of hosts.entries()) {
      const far = hosts.filter((_, other) =>
        areTooFarApartInRing(fault.hosts, fault.hosts[at] ?? 0, fault.hosts[other] ?? 0),
      )
      cluster.network.mute(ids([host]), ids(far))
    }
    return () => cluster.network.unmute()
  },
  flap: (victims) => {
    let repair = partition(victims)
    if (!repair) return undefined
    let isOver = false
    const toggle = () => {
      if (isOver) return
      if (repair) repair()
      repair = repair ? undefined : partition(victims)
      victims.cluster.world.after(stepIntervalMs, toggle)
    }
    victims.cluster.world.after(stepIntervalMs, toggle)
    return () => {
      isOver = true
      repair?.()
    }
  },
  'carrier-lost': simulatorFault('link-flap'),
  'delete-routes': drift,
  'flush-routes': drift,
  'replace-routes': ({ cluster, hosts: [host] }) => {
    if (!host) return undefined
    const planted = ownedRoutesOf(host).map(({ prefix, metric }) => {
      const route = { prefix, metric, target: { type: 'unreachable' } as const }
      cluster.addAlienRoute(host, route)
      return route
    })
    return () => {
      for (const route of planted) cluster.removeAlienRoute(host, route)
    }
  },
  'announce-storm': ({ cluster, hosts: [host] }) => {
    if (!host?.isRunning) return undefined
    const prefix = parsePrefixOrThrow('10.200.0.0/24')
    cluster.command(host, { type: 'announce', prefix })
    return () => {
      if (host.isRunning) cluster.command(host, { type: 'withdraw', prefix })
    }
  },
}

function replaySchedule(cluster: SimulatedCluster, { rounds }: ChaosSchedule): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(5_000)
  const skippedFaults = new Set<FaultName>()
  for (const round of rounds) {
    replayRound(cluster, round, skippedFaults)
    const boundMs = Math.max(
      minRecoveryTimeoutMs,
      ...round.faults.map(({ name }) => faultDefinitionOf(name).recoveryLimitMs),
    )
    cluster.settle(`round ${round.number}`, boundMs)
    cluster.monitor.runUnmeasured(5_000)
  }
  if (skippedFaults.size > 0) cluster.addRemark(`left out: ${[...skippedFaults].join(', ')}`)
}

/**
 * Injects and repairs one round of faults at their scheduled times. If the simulator cannot inject a fault, skips it
 * and adds its name to `skippedFaults`.
 */
function replayRound(
  cluster: SimulatedCluster,
  { faults, forMs }: FaultRound,
  skippedFaults: Set<FaultName>,
): void {
  const { world } = cluster
  const from = world.now
  const due: { readonly at: Millis; readonly act: () => void }[] = faults.map((fault) => ({
    at: from + fault.atMs,
    act: () => {
      const hosts = fault.hosts.flatMap((number) => cluster.hosts[number] ?? [])
      const fix = injectorsByFault[fault.name]?.({ cluster, fault, hosts })
      cluster.addTimelineMark(fault.name)
      if (fix) due.push({ at: from + fault.atMs + fault.forMs, act: fix })
      else skippedFaults.add(fault.name)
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
