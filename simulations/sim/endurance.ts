/**
 * Long-running scenarios. They check that state does not grow with the number of changes, and that packet loss is not
 * mistaken for dead hosts.
 */

import type { SimulatedCluster } from './cluster.ts'
import { LogEventCounts } from './note-counts.ts'
import { defaultScenarioPool, firstHostAsSeed, type Scenario } from './scenario.ts'

const retentionMs = 60_000
/** How many nodes join and leave in each repetition of the scenario. */
const transientNodes = 40
const calmMs = 300_000

export const enduranceScenarios: readonly Scenario[] = [
  {
    name: 'come-and-go',
    promise: 'after many joins and leaves of ever new nodes nothing is left but the survivors',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { tombstoneMs: retentionMs },
    play: comeAndGo,
  },
  {
    name: 'poor-line',
    promise: 'where signs of life are lost like datagrams nobody is taken for dead',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: poorLine,
  },
  {
    name: 'forgotten',
    promise:
      'a host that is back after every word of its end was forgotten takes nothing from anybody',
    nodesMin: 5,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { reclaimMs: 60_000, tenureMs: 20_000, tombstoneMs: retentionMs },
    play: forgotten,
  },
]

function comeAndGo(swarm: SimulatedCluster, times: number): void {
  const survivors = swarm.hosts.slice(0, -1)
  swarm.start(survivors, 500)
  swarm.settle('survivors')
  const most = { tombstones: 0, known: 0, bytes: 0 }
  let guest = swarm.host(swarm.hosts.length - 1)
  for (let round = 0; round < transientNodes * times; round += 1) {
    if (round > 0) guest = swarm.replace(guest)
    swarm.start([guest], 0)
    const has = () => swarm.subnetOf(guest) !== undefined
    swarm.world.runUntil(has, { withinMs: 30_000, everyMs: 50 })
    swarm.expect(has(), `a guest has a subnet in round ${round}`, guest.name)
    swarm.leave(guest)
    const sizes = survivors.map((host) => swarm.sizeOf(host))
    most.tombstones = Math.max(most.tombstones, ...sizes.map(({ tombstones }) => tombstones))
    most.known = Math.max(most.known, ...sizes.map(({ known }) => known))
    most.bytes = Math.max(most.bytes, ...sizes.map(({ bytes }) => bytes))
  }
  swarm.remark(
    `${transientNodes * times} came and went; a survivor knew ${most.known} nodes and remembered ${most.tombstones} at the most, and stored ${most.bytes} bytes`,
  )
  swarm.world.runFor(3 * retentionMs)
  swarm.settle('all are gone')
  swarm.referee.stayQuiet('all are gone')
  for (const host of survivors) {
    const { known, tombstones, fences, bytes } = swarm.sizeOf(host)
    swarm.remark(
      `${host.name}: ${known} nodes, ${tombstones} tombstones, ${fences} fences, ${bytes} bytes`,
    )
    swarm.expect(
      known === survivors.length && tombstones === 0,
      'only survivors are known',
      host.name,
    )
    // An agent stores one counter (a fence) per freed subnet. Each departed node frees one subnet, so there must be no
    // more fences than departed nodes.
    swarm.expect(fences <= transientNodes, `${fences} fences`, host.name)
  }
}

function poorLine(swarm: SimulatedCluster, times: number): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(10_000)
  const counts = new LogEventCounts(['node-down', 'missed-by-others'])
  swarm.onNote = (note) => counts.count(note)
  swarm.network.strain = { lossRate: 0.01, until: swarm.world.now + calmMs * times }
  swarm.world.runFor(calmMs * times)
  swarm.network.strain = undefined
  const { overdue, silent } = swarm.network.strained
  swarm.remark(
    `${(calmMs * times) / 3_600_000} h: ${overdue} times a sign of life was overdue, ${silent} dials got no answer, ${counts.of('node-down')} times a node was taken to be down`,
  )
  swarm.expect(counts.of('node-down') === 0, 'nobody is taken to be down')
  swarm.settle('after')
}

function forgotten(swarm: SimulatedCluster): void {
  const [newcomer, ...others] = [...swarm.hosts].reverse()
  const [gone] = others
  if (!newcomer || !gone) return
  swarm.start(others, 500)
  swarm.settle('before')
  swarm.allocate(gone, 5)
  const held = swarm.subnetOf(gone)
  swarm.powerOff(gone)
  swarm.world.runFor(120_000)
  swarm.settle('reclaimed')
  swarm.start([newcomer], 0)
  swarm.settle('newcomer')
  swarm.expect(swarm.subnetOf(newcomer) === held, `the newcomer takes ${held}`, newcomer.name)
  swarm.world.runFor(retentionMs * 2)
  const remembered = swarm.running.map((host) => swarm.sizeOf(host).tombstones)
  swarm.expect(
    remembered.every((count) => count === 0),
    `tombstones are forgotten: ${remembered}`,
  )
  swarm.powerOn(gone)
  swarm.settle('back')
  swarm.expect(swarm.subnetOf(newcomer) === held, `the newcomer keeps ${held}`, newcomer.name)
  swarm.referee.stayQuiet('back')
}
