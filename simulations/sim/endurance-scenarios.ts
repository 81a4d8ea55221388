/**
 * Long-running scenarios. They check that state does not grow with the number of changes, and that packet loss is not
 * mistaken for dead hosts.
 */

import type { SimulatedCluster } from './cluster.ts'
import { LogEventCounts } from './log-event-counts.ts'
import { defaultScenarioPool, firstHostAsSeed, type Scenario } from './scenario.ts'

const tombstoneRetentionMs = 60_000
/** How many nodes join and leave in each repetition of the scenario. */
const transientNodes = 40
const lossyPeriodMs = 300_000

export const enduranceScenarios: readonly Scenario[] = [
  {
    name: 'come-and-go',
    guarantee: 'after many joins and leaves of ever new nodes nothing is left but the survivors',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { tombstoneMs: tombstoneRetentionMs },
    run: joinAndLeaveRepeatedly,
  },
  {
    name: 'poor-line',
    guarantee: 'where signs of life are lost like datagrams nobody is taken for dead',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: lossyNetwork,
  },
  {
    name: 'forgotten',
    guarantee:
      'a host that is back after every word of its end was forgotten takes nothing from anybody',
    nodesMin: 5,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { reclaimMs: 60_000, tenureMs: 20_000, tombstoneMs: tombstoneRetentionMs },
    run: returnAfterTombstoneExpiry,
  },
]

function joinAndLeaveRepeatedly(cluster: SimulatedCluster, times: number): void {
  const survivors = cluster.hosts.slice(0, -1)
  cluster.start(survivors, 500)
  cluster.settle('survivors')
  const peak = { tombstones: 0, known: 0, bytes: 0 }
  let guest = cluster.host(cluster.hosts.length - 1)
  for (let round = 0; round < transientNodes * times; round += 1) {
    if (round > 0) guest = cluster.replace(guest)
    cluster.start([guest], 0)
    const hasSubnet = () => cluster.subnetOf(guest) !== undefined
    cluster.world.runUntil(hasSubnet, { withinMs: 30_000, everyMs: 50 })
    cluster.expect(hasSubnet(), `a guest has a subnet in round ${round}`, guest.name)
    cluster.leave(guest)
    const sizes = survivors.map((host) => cluster.stateSizesOf(host))
    peak.tombstones = Math.max(peak.tombstones, ...sizes.map(({ tombstones }) => tombstones))
    peak.known = Math.max(peak.known, ...sizes.map(({ knownNodes }) => knownNodes))
    peak.bytes = Math.max(peak.bytes, ...sizes.map(({ bytes }) => bytes))
  }
  cluster.addRemark(
    `${transientNodes * times} came and went; a survivor knew ${peak.known} nodes and remembered ${peak.tombstones} at the most, and stored ${peak.bytes} bytes`,
  )
  cluster.world.runFor(3 * tombstoneRetentionMs)
  cluster.settle('all are gone')
  cluster.monitor.expectNoActivity('all are gone')
  for (const host of survivors) {
    const { knownNodes, tombstones, fences, bytes } = cluster.stateSizesOf(host)
    cluster.addRemark(
      `${host.name}: ${knownNodes} nodes, ${tombstones} tombstones, ${fences} fences, ${bytes} bytes`,
    )
    cluster.expect(
      knownNodes === survivors.length && tombstones === 0,
      'only survivors are known',
      host.name,
    )
    // An agent stores one counter (a fence) per freed subnet. Each departed node frees one subnet, so there must be no
    // more fences than departed nodes.
    cluster.expect(fences <= transientNodes, `${fences} fences`, host.name)
  }
}

function lossyNetwork(cluster: SimulatedCluster, times: number): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(10_000)
  const counts = new LogEventCounts(['node-down', 'missed-by-others'])
  cluster.onNote = (note) => counts.count(note)
  cluster.network.heartbeatLoss = {
    lossRate: 0.01,
    until: cluster.world.now + lossyPeriodMs * times,
  }
  cluster.world.runFor(lossyPeriodMs * times)
  cluster.network.heartbeatLoss = undefined
  const { overdue, silent } = cluster.network.falseAlarmCounts
  cluster.addRemark(
    `${(lossyPeriodMs * times) / 3_600_000} h: ${overdue} times a sign of life was overdue, ${silent} dials got no answer, ${counts.countOf('node-down')} times a node was taken to be down`,
  )
  cluster.expect(counts.countOf('node-down') === 0, 'nobody is taken to be down')
  cluster.settle('after')
}

function returnAfterTombstoneExpiry(cluster: SimulatedCluster): void {
  const [newcomer, ...others] = [...cluster.hosts].reverse()
  const [gone] = others
  if (!newcomer || !gone) return
  cluster.start(others, 500)
  cluster.settle('before')
  cluster.allocate(gone, 5)
  const held = cluster.subnetOf(gone)
  cluster.powerOff(gone)
  cluster.world.runFor(120_000)
  cluster.settle('reclaimed')
  cluster.start([newcomer], 0)
  cluster.settle('newcomer')
  cluster.expect(cluster.subnetOf(newcomer) === held, `the newcomer takes ${held}`, newcomer.name)
  cluster.world.runFor(tombstoneRetentionMs * 2)
  const remembered = cluster.running.map((host) => cluster.stateSizesOf(host).tombstones)
  cluster.expect(
    remembered.every((count) => count === 0),
    `tombstones are forgotten: ${remembered}`,
  )
  cluster.powerOn(gone)
  cluster.settle('back')
  cluster.expect(cluster.subnetOf(newcomer) === held, `the newcomer keeps ${held}`, newcomer.name)
  cluster.monitor.expectNoActivity('back')
}
